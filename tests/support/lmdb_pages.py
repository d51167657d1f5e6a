"""The size of LMDB's pages on this machine, which is at most 32 KiB and not always the system's."""

from tempfile import TemporaryDirectory

import lmdb

with TemporaryDirectory() as _folder, lmdb.open(_folder) as _env:
    PAGE: int = _env.stat()["psize"]
