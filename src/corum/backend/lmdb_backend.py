"""The backend on disk: one LMDB file, one named database per bucket.

Why LMDB: a commit is one write and two syncs, readers never wait for the writer, and opening takes
constant time. The file is memory-mapped read-only, so cached data lives in the kernel's page cache
instead of the heap. py-lmdb manages the GIL in each call, and this module needs no lock.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from stat import S_IMODE
from time import perf_counter_ns
from typing import TYPE_CHECKING, Any, Final

import lmdb

from corum.backend import paced_files, schema
from corum.backend.backend import (
    Backend,
    BackendError,
    BackendFull,
    Batch,
    DefragmentJob,
    View,
)
from corum.backend.layered import LayeredBackend, operations
from corum.backend.layers import (
    Base,
    Bucket,
    Data,
    Overlay,
    rows_of,
)
from corum.backend.lmdb_errors import as_error, is_broken
from corum.backend.lmdb_long_keys import DATABASES, SIDE_DATABASES, LongKeys
from corum.backend.lmdb_map import MAP_BYTES, check_mappable, open_mapped
from corum.backend.lmdb_rows import CommittedRows, write_rows
from corum.backend.lmdb_view import LmdbView
from corum.backend.thresholds import DEFAULT, Thresholds
from corum.common import system
from corum.common.values import MIB

if TYPE_CHECKING:
    from lmdb import Environment, Transaction

COPIES_AS: Final = f"lmdb-{lmdb.version()[0]}.{lmdb.version()[1]}-{sys.byteorder}-{sys.maxsize:x}"
"""The format name for copies. It includes the platform, because LMDB files are not portable."""
_PINNING_COMMITS: Final = 4
"""If the file grows while a reader is this many commits behind, that reader is the cause."""


class _Batch:
    __slots__ = ("_backend", "_data", "_overlays", "long_keys", "operations")

    def __init__(
        self, backend: LmdbBackend, data: Mapping[str, Data], overlays: Sequence[Overlay]
    ) -> None:
        self._backend = backend
        self._data = data
        self._overlays = overlays
        self.long_keys = backend.long_keys
        """The long keys as of this batch. They are set before its transaction becomes visible."""
        self.operations = operations(data)

    def write(self) -> BackendError | None:
        backend = self._backend
        started = perf_counter_ns()
        try:
            backend.env.reader_check()  # a reader that was killed would pin its pages for ever
            self.long_keys = backend.long_keys.copy()
            with backend.env.begin(write=True) as txn:
                for name, data in self._rows(txn):
                    for database, rows in self.long_keys.store(name, data):
                        write_rows(txn, backend.databases[database], rows)
        except lmdb.Error as error:
            if is_broken(backend.env):
                return BackendError(f"{backend.path}: {error}")
            return as_error(error, backend.path, MIB + self._bytes())
        backend.commit_ns = perf_counter_ns() - started
        return None

    def _rows(self, txn: Transaction) -> Iterator[tuple[str, Data]]:
        if self._overlays:
            for name in schema.BUCKETS:
                for data in rows_of(self._overlays, name, self._backend.base(name, txn)):
                    yield name, data
        yield from self._data.items()

    def _bytes(self) -> int:
        return sum(len(k) + len(v or b"") for data in self._data.values() for k, v in data.items())


class _DefragmentJob:
    __slots__ = ("_env", "_old", "copied", "copy", "is_old_unused")

    def __init__(self, env: Environment, copy: Path) -> None:
        self._env = env
        self._old: int | None = None
        """Keeps the old file open, so that its blocks are freed by `free` and not on the loop."""
        self.copy = copy
        self.copied = False
        self.is_old_unused = False

    def run(self) -> BackendError | None:
        try:
            self._old = os.open(self._env.path(), os.O_RDWR | os.O_CLOEXEC)
            self.copy.unlink(missing_ok=True)
            fd = os.open(self.copy, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
            try:
                os.fchmod(fd, S_IMODE(os.fstat(self._old).st_mode))
                paced_files.write_synced(fd, lambda pipe: self._env.copyfd(pipe, compact=True))
            finally:
                os.close(fd)
            check_mappable(self.copy)
        except BackendFull as error:
            return error
        except lmdb.Error as error:
            return as_error(error, self.copy)
        except OSError as error:
            return BackendError(f"{self.copy}: {error}")
        self.copied = True
        return None

    def free(self) -> None:
        if self._old is not None:
            if self.is_old_unused:
                self._env.close()
                with suppress(OSError):  # closing the file frees any remaining blocks
                    paced_files.free(self._old)
            os.close(self._old)
            self._old = None


class LmdbBackend(LayeredBackend):
    """`Backend` on the file `path` (with `path`-lock beside it), created when absent."""

    copies_as = COPIES_AS

    def __init__(
        self,
        path: str | os.PathLike[str],
        *,
        map_bytes: int = MAP_BYTES,
        thresholds: Thresholds = DEFAULT,
        durable: bool = True,
    ) -> None:
        """Open the file.

        With `durable` False only `close` syncs, which suits a file that is discarded after a crash.
        """
        super().__init__(thresholds)
        self.path: Final = Path(path)
        self.databases: dict[str, Any] = {}
        self.buckets = {}
        self._map_bytes = map_bytes
        self._durable = durable
        self._copy = self.path.with_name(self.path.name + ".tmp")
        self._copy.unlink(missing_ok=True)  # a rewrite that a crash interrupted
        self._open()

    # ---- commits

    def _batch(self, sealed: dict[str, Data], overlays: Sequence[Overlay]) -> _Batch:
        return _Batch(self, sealed, overlays)

    def committed(self, batch: Batch) -> None:
        assert isinstance(batch, _Batch)
        self._finish_batch(batch)
        self.long_keys = batch.long_keys
        self._txn.abort()
        self._txn = self.env.begin()
        size = self._measure()
        if size > self._size:
            self._size, self._grown_at = size, self._txn.id()
        self._rebase()

    def write_stored(self, rows: Iterable[tuple[str, Data]]) -> None:
        """Commit the rows of another backend's `LmdbView.above`. Raises BackendError."""
        try:
            with self.env.begin(write=True) as txn:
                for database, data in rows:
                    write_rows(txn, self.databases[database], data)
        except lmdb.Error as error:
            raise as_error(error, self.path) from error
        self._txn.abort()
        self._load()
        self._read_index()

    def base(self, name: str, txn: Transaction) -> Base:
        """Return the rows of a bucket in a transaction that began at the last commit."""
        return self.long_keys.over(name, CommittedRows(txn, self.databases[name]))

    # ---- views, sizes, maintenance

    def view(self) -> View:
        self._views.check_capacity()
        txn = self.env.begin()
        # The batch in flight may already be in the file before `committed` is called.
        if isinstance(self._in_flight, _Batch) and txn.id() != self._txn.id():
            long_keys, overlays = self._in_flight.long_keys, [*self._overlays]
        else:
            long_keys, overlays = self.long_keys, [*self._sealed_overlays, *self._overlays]
        return LmdbView(
            self._views, self.env, txn, self.databases, long_keys, overlays, self.buckets
        )

    @property
    def size_reusable(self) -> int:
        return 0 if self._is_pinned() else self._size - self.size_in_use

    def _is_pinned(self) -> bool:
        """Look at LMDB's table of readers, which also lists those of other processes."""
        self.env.reader_check()
        commits = [line.rpartition(" ")[2] for line in self.env.readers().splitlines()]
        return any(int(at) + _PINNING_COMMITS <= self._grown_at for at in commits if at.isdecimal())

    @property
    def size(self) -> int:
        return self._size

    @property
    def size_in_use(self) -> int:
        stats = [self._txn.stat(db) for db in (None, *self.databases.values())]
        used = [s["branch_pages"] + s["leaf_pages"] + s["overflow_pages"] for s in stats]
        pages = 2 + sum(used)  # 2: the meta pages
        return min(pages * self._page_bytes, self.size)

    def defragment(self) -> DefragmentJob | None:
        if self._is_busy:
            return None
        self._defragmenting = _DefragmentJob(self.env, self._copy)
        return self._defragmenting

    def defragmented(self, job: DefragmentJob) -> None:
        assert job is self._defragmenting, "not the rewrite in progress"
        assert isinstance(job, _DefragmentJob)
        if job.copied:
            job.is_old_unused = not self._views.open
            self._replace(job.copy)
            self._open()
        else:
            with suppress(OSError):
                job.copy.unlink(missing_ok=True)
        self._defragmenting = None

    def adopt(self, path: Path) -> None:
        """Replace the database with another closed file that `LmdbBackend` created.

        Pending writes are dropped. No batch or defragmentation may be in progress. Open views keep
        the old file, which is freed when the last of them closes.
        """
        assert self._in_flight is None, "a batch is being written"
        assert self._defragmenting is None, "the file is being rewritten"
        old = None if self._views.open else self.env
        self._replace(path)
        if old is not None:
            old.close()
        self._forget_pending()
        self._open()
        self._read_index()

    def _replace(self, path: Path) -> None:
        """Rename `path` over the database file.

        The old file stays mapped, because unmapping gigabytes is slow.
        """
        self._txn.abort()
        os.replace(path, self.path)
        # The old file's lock table must not be shared with the new one.
        for lock in (path, self.path):
            lock.with_name(lock.name + "-lock").unlink(missing_ok=True)
        self._sync_directory()

    def close(self) -> None:
        self._views.close_all()
        if not self._durable:
            try:
                self.env.sync(True)
            except lmdb.Error as error:
                raise as_error(error, self.path) from error
        self._shut()

    # ---- the file

    def _open(self) -> None:
        fresh = not self.path.exists()
        self.env = open_mapped(self.path, self._map_bytes, durable=self._durable)
        try:
            with self.env.begin(write=True) as txn:
                for name in DATABASES:
                    self.databases[name] = self.env.open_db(name.encode(), txn=txn)
        except lmdb.Error as error:
            self.env.close()
            raise as_error(error, self.path) from error
        if fresh:
            self._sync_directory()
        self._page_bytes = self.env.stat()["psize"]
        self._load()

    def _load(self) -> None:
        """Start a read transaction and point the buckets at it."""
        self._txn: Transaction = self.env.begin()
        self._size = self._measure()
        self._grown_at = 0
        """The number of the last commit that made the file grow."""
        self.long_keys = LongKeys()
        for name in SIDE_DATABASES:
            rows = CommittedRows(self._txn, self.databases[name]).range(b"", None, 0)
            self.long_keys.load(name, rows)
        if self.buckets:
            self._rebase()
        else:
            for name in schema.BUCKETS:
                self.buckets[name] = Bucket(self.base(name, self._txn), {}, {})
            self._read_index()

    def _measure(self) -> int:
        return (self.env.info()["last_pgno"] + 1) * self._page_bytes

    def _rebase(self) -> None:
        for name, bucket in self.buckets.items():
            bucket.committed(self._overlaid(name, self.base(name, self._txn)))

    def _shut(self) -> None:
        self._txn.abort()
        self.env.close()

    def _sync_directory(self) -> None:
        directory = os.open(self.path.parent, os.O_RDONLY | os.O_DIRECTORY)
        try:
            system.sync(directory)
        except OSError as error:
            error.filename = os.fspath(self.path.parent)
            raise
        finally:
            os.close(directory)


if TYPE_CHECKING:
    _CHECKED: type[Backend] = LmdbBackend
