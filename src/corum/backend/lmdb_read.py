"""Read-only access to an LMDB backend for commands, even while its member is running.

Only a reader slot in the lock file is written, and nothing in a read-only directory. Only etcd's
buckets are shown; corum's are derived from them.
"""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import lmdb

from corum.backend import schema
from corum.backend.backend import BackendCorrupt, BackendError, Row
from corum.backend.layers import Base
from corum.backend.lmdb_long_keys import DATABASES, OF_OTHERS, LongKeys
from corum.backend.lmdb_rows import CommittedRows
from corum.common import system

if TYPE_CHECKING:
    from lmdb import Environment

_MAGIC: Final = (0xBEEFC0DE).to_bytes(4, "little")
_MAGIC_AT: Final = 16  # offset just after the first page's header
_BATCH_ROWS: Final = 1_000


def is_lmdb(path: Path) -> bool:
    """Whether the file begins like an LMDB file. Raises OSError."""
    with path.open("rb") as file:
        head = file.read(_MAGIC_AT + len(_MAGIC))
    return head[_MAGIC_AT:] == _MAGIC


def check_database(path: Path) -> None:
    """Read all of a database that no process writes. No damage can crash the caller.

    Raises BackendCorrupt, OSError.
    """
    from lmdb.verify import VerifyError, verify

    try:
        findings = verify(os.fspath(path), subdir=False)
    except VerifyError as error:
        findings = [str(error)]
    if findings:
        raise BackendCorrupt(path, findings[0])


def check_rows(path: Path, rows_max: int) -> None:
    """Walk over the last rows of each database in a file that no process writes.

    Raises BackendCorrupt, or BackendError for a failure that is not damage. Damage can also
    crash the process.
    """
    size, count = path.stat().st_size, len(DATABASES)
    try:
        env = lmdb.open(str(path), size, subdir=False, readonly=True, lock=False, max_dbs=count)
        with env, env.begin() as txn:
            for name in DATABASES:
                try:
                    database = env.open_db(name.encode(), txn=txn, create=False)
                except lmdb.NotFoundError:
                    continue
                deque(islice(txn.cursor(database).iterprev(values=False), rows_max), maxlen=0)
    except (lmdb.CorruptedError, lmdb.InvalidError, lmdb.PageNotFoundError) as error:
        raise BackendCorrupt(path, str(error)) from error
    except lmdb.Error as error:
        raise BackendError(str(error)) from error


class LmdbFile:
    """A point-in-time, read-only view of the file at `path`. A context manager.

    Raises BackendError when it cannot be read.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        try:
            self._env = _open(path)
            self._txn = self._env.begin()
        except lmdb.Error as error:
            raise BackendCorrupt(path, str(error)) from error

    @property
    def size(self) -> int:
        """Bytes of pages in use or free; the file may be longer."""
        return (self._env.info()["last_pgno"] + 1) * self._env.stat()["psize"]

    def buckets(self) -> Iterator[LmdbBucket]:
        """Yield the file's etcd buckets, sorted by name."""
        long_keys = LongKeys()
        if (side := self._rows(OF_OTHERS)) is not None:
            long_keys.load(OF_OTHERS, side.range(b"", None, 0))
        for name in schema.ETCD_BUCKETS:
            if (rows := self._rows(name)) is not None:
                yield LmdbBucket(name.encode(), long_keys.over(name, rows))

    def _rows(self, name: str) -> CommittedRows | None:
        try:
            database = self._env.open_db(name.encode(), txn=self._txn, create=False)
        except lmdb.NotFoundError:
            return None
        return CommittedRows(self._txn, database)

    def copy_to(self, path: Path) -> None:
        """Write a compacted, synced copy of all buckets, with mode 0600.

        The copy may include commits made after this file was opened. Raises BackendError, OSError.
        """
        fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        try:
            self._env.copyfd(fd, compact=True)
            system.sync(fd)
        except lmdb.Error as error:
            raise BackendError(f"{path}: {error}") from error
        finally:
            os.close(fd)

    def close(self) -> None:
        """Close the file, which invalidates its buckets."""
        self._txn.abort()
        self._env.close()

    def __enter__(self) -> LmdbFile:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class LmdbBucket:
    """One bucket of an open `LmdbFile`."""

    def __init__(self, name: bytes, rows: Base) -> None:
        self.name = name
        self._rows = rows

    def get(self, key: bytes) -> bytes | None:
        """Return the value of `key`, or None."""
        return self._rows.get(key)

    def scan(self) -> Iterator[list[Row]]:
        """Yield all rows in key order, in batches."""
        start = b""
        while batch := self._rows.range(start, None, _BATCH_ROWS):
            start = batch[-1][0] + b"\0"
            yield batch


def _open(path: Path) -> Environment:
    """Open as a registered reader, so that a running member does not reuse our pages."""
    words: dict[str, Any] = {
        "subdir": False,
        "readonly": True,
        "create": False,
        "max_dbs": len(DATABASES),
        "map_size": max(path.stat().st_size, 1),
    }
    try:
        return lmdb.open(os.fspath(path), **words)
    except (lmdb.ReadonlyError, lmdb.LockError, lmdb.Error):
        if os.access(path.parent, os.W_OK):
            raise
        return lmdb.open(os.fspath(path), lock=False, **words)
