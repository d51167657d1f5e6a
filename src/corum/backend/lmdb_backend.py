"""The backend on disk: one LMDB file, one named database per bucket.

Why LMDB: a commit is one write and two syncs, readers never wait for the writer, and opening costs
nothing whatever the size. The file is memory-mapped read-only, so what the kernel keeps of it is
its page cache and not our heap. All calls hold or release the GIL inside py-lmdb; no lock of ours.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from stat import S_IMODE
from time import perf_counter_ns
from typing import TYPE_CHECKING, Any, Final

import lmdb

from corum import system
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
    Data,
    LayeredBucket,
    LayeredReader,
    Overlay,
    overlaid,
    rows_of,
)
from corum.backend.lmdb_errors import as_error, is_broken
from corum.backend.lmdb_rows import CommittedRows, write_rows
from corum.backend.thresholds import DEFAULT, Thresholds
from corum.values import GIB, MIB

if TYPE_CHECKING:
    from lmdb import Environment, Transaction

MAP_BYTES: Final = 64 * GIB
"""Address space reserved for the map, eight times the quota that etcd recommends as the largest.
Not memory, not disk: the file grows page by page."""
MAP_BYTES_MIN: Final = GIB
READERS_MAX: Final = 1_024
COPIES_AS: Final = f"lmdb-{lmdb.version()[0]}.{lmdb.version()[1]}-{sys.byteorder}-{sys.maxsize:x}"
"""LMDB's files differ between kinds of machines."""
_META_BYTES: Final = 200
"""Size of a page that names a root."""


class _Batch:
    __slots__ = ("_backend", "_data", "_overlays", "operations")

    def __init__(
        self, backend: LmdbBackend, data: Mapping[str, Data], overlays: Sequence[Overlay]
    ) -> None:
        self._backend = backend
        self._data = data
        self._overlays = overlays
        self.operations = operations(data)

    def write(self) -> BackendError | None:
        backend = self._backend
        started = perf_counter_ns()
        try:
            with backend.env.begin(write=True) as txn:
                if self._overlays:
                    for name, db in backend.databases.items():
                        for data in rows_of(self._overlays, name, CommittedRows(txn, db)):
                            write_rows(txn, db, data)
                for name, data in self._data.items():
                    write_rows(txn, backend.databases[name], data)
        except lmdb.Error as error:
            if is_broken(backend.env):
                return BackendError(f"{backend.path}: {error}")
            return as_error(error, backend.path, MIB + self._bytes())
        backend.commit_ns = perf_counter_ns() - started
        return None

    def _bytes(self) -> int:
        return sum(len(k) + len(v or b"") for data in self._data.values() for k, v in data.items())


class CommittedFile:
    """An LMDB file as one read transaction sees it, and for as long as that is open.

    Changed pages are written elsewhere, and a page that a reader may need is not used again. Only
    the two first are written in place, by turns: each names the root of a commit. Ours is read at
    once and stands for both.
    """

    def __init__(self, fd: int, first: bytes, size: int) -> None:
        self._fd = fd
        self._first = first
        self._left = size - len(first)
        os.lseek(fd, len(first), os.SEEK_SET)

    @classmethod
    def of(cls, env: Environment, txn: Transaction) -> CommittedFile | None:
        """None if the file is not laid out as we know it, or no descriptor is left for it."""
        page_bytes, number = env.stat()["psize"], txn.id()
        try:
            fd = os.open(env.path(), os.O_RDONLY | os.O_CLOEXEC)
        except OSError:
            return None
        meta = os.pread(fd, page_bytes, number % 2 * page_bytes)
        if number.to_bytes(8, sys.byteorder) not in meta[:_META_BYTES]:
            os.close(fd)
            return None
        return cls(fd, 2 * meta, os.fstat(fd).st_size)

    def read(self, size: int) -> bytes:
        """The next bytes; empty at the end. Raises OSError."""
        first, self._first = self._first, b""
        found = os.read(self._fd, min(size - len(first), self._left))
        self._left -= len(found)
        return first + found if first else found

    def close(self) -> None:
        os.close(self._fd)


class LmdbView:
    """A `View` with the extra methods for `copying`."""

    __slots__ = ("_bases", "_buckets", "_env", "_overlays", "_txn", "_views")

    def __init__(self, backend: LmdbBackend, views: set[LmdbView]) -> None:
        self._env = backend.env
        self._txn = backend.env.begin()
        self._views = views
        self._overlays = backend.overlays_above(self._txn)
        self._bases = {name: CommittedRows(self._txn, db) for name, db in backend.databases.items()}
        self._buckets = {
            name: bucket.frozen(overlaid(self._overlays, name, self._bases[name]))
            for name, bucket in backend.buckets.items()
        }
        views.add(self)

    def bucket(self, name: str) -> LayeredReader:
        return self._buckets[name]

    def open_file(self) -> CommittedFile | None:
        """Open the file of committed rows. Call it on the loop, right after making the view."""
        return CommittedFile.of(self._env, self._txn)

    def above(self) -> Iterator[tuple[str, Data]]:
        """The uncommitted rows by bucket, the newest last."""
        for name, bucket in self._buckets.items():
            for rows in rows_of(self._overlays, name, self._bases[name]):
                yield name, rows
            for layer in bucket.layers:
                if layer:
                    yield name, layer

    def close(self) -> None:
        self._txn.abort()
        self._views.discard(self)


class _DefragmentJob:
    __slots__ = ("_env", "_old", "copied", "copy", "is_old_unused")

    def __init__(self, env: Environment, copy: Path) -> None:
        self._env = env
        self._old: int | None = None
        """The old file, open: so it does not go with its name, on the loop, but with `free`."""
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
        except lmdb.Error as error:
            return as_error(error, self.copy)
        except OSError as error:
            return BackendError(f"{self.copy}: {error}")
        self.copied = True
        return None

    def free(self) -> None:
        if self._old is not None:
            if self.is_old_unused:
                with suppress(OSError):  # closing frees the rest
                    paced_files.free(self._old)
                # Last, because unmapping all pages at once stops the other threads.
                self._env.close()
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
        """`durable` False: commits are synced all together by `close`, for a file that counts
        only when it is whole."""
        super().__init__(thresholds)
        self.path: Final = Path(path)
        self.databases: dict[str, Any] = {}
        self.buckets = {}
        self._map_bytes = map_bytes
        self._durable = durable
        self._views: set[LmdbView] = set()
        self._copy = self.path.with_name(self.path.name + ".tmp")
        self._copy.unlink(missing_ok=True)  # a rewrite that a crash interrupted
        self._open()

    # ---- commits

    def _batch(self, sealed: dict[str, Data], overlays: Sequence[Overlay]) -> _Batch:
        return _Batch(self, sealed, overlays)

    def overlays_above(self, txn: Transaction) -> list[Overlay]:
        """The overlays whose rows a read transaction does not see in the file. The batch in flight
        may be there before `committed` is called."""
        landed = txn.id() != self._txn.id()
        return [*(() if landed else self._sealed_overlays), *self._overlays]

    def committed(self, batch: Batch) -> None:
        self._landed(batch)
        self._read_committed()

    # ---- views, sizes, maintenance

    def view(self) -> View:
        return LmdbView(self, self._views)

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
            job.is_old_unused = not self._views
            self._replace(job.copy)
            self._open()
        else:
            with suppress(OSError):
                job.copy.unlink(missing_ok=True)
        self._defragmenting = None

    def adopt(self, path: Path) -> None:
        """Put another file, made by `LmdbBackend` and closed, in place of this one.

        Pending writes are dropped. Only while no batch is in flight and nothing is rewritten.
        Open views keep the old file, which goes with the last of them.
        """
        assert self._in_flight is None, "a batch is being written"
        assert self._defragmenting is None, "the file is being rewritten"
        old = None if self._views else self.env
        self._replace(path)
        if old is not None:
            old.close()
        self._forget_pending()
        self._open()
        self._read_index()

    def _replace(self, path: Path) -> None:
        """Make `path` our file. The old one stays mapped: unmapping gigabytes takes long."""
        self._txn.abort()
        self._views = set()
        os.replace(path, self.path)
        # The old file's lock table must not be shared with the new one.
        for lock in (path, self.path):
            lock.with_name(lock.name + "-lock").unlink(missing_ok=True)
        self._sync_directory()

    def close(self) -> None:
        for view in tuple(self._views):
            view.close()
        if not self._durable:
            try:
                self.env.sync(True)
            except lmdb.Error as error:
                raise as_error(error, self.path) from error
        self._shut()

    # ---- the file

    def _open(self) -> None:
        fresh = not self.path.exists()
        self.env = self._map()
        try:
            with self.env.begin(write=True) as txn:
                for name in schema.BUCKETS:
                    self.databases[name] = self.env.open_db(name.encode(), txn=txn)
        except lmdb.Error as error:
            self.env.close()
            raise as_error(error, self.path) from error
        if fresh:
            self._sync_directory()
        self._page_bytes = self.env.stat()["psize"]
        self._measure()
        self._txn: Transaction = self.env.begin()
        if not self.buckets:
            for name, db in self.databases.items():
                self.buckets[name] = LayeredBucket(CommittedRows(self._txn, db), {}, {})
            self._read_index()
        else:
            self._rebase()

    def _map(self) -> Environment:
        """Open with the largest map the process may have (RLIMIT_AS, small machines)."""
        size = self._map_bytes
        if self.path.exists():
            size = max(size, 4 * self.path.stat().st_size)
        while True:
            try:
                return lmdb.open(
                    os.fspath(self.path),
                    subdir=False,
                    map_size=size,
                    max_dbs=len(schema.BUCKETS),
                    max_readers=READERS_MAX,
                    mode=0o600,
                    sync=self._durable,
                    readahead=False,  # reads are scattered, so readahead would only fill the memory
                )
            except lmdb.MemoryError:
                size //= 2
                if size < MAP_BYTES_MIN:
                    raise BackendFull(f"{self.path}: no address space for {size} bytes") from None
            except lmdb.Error as error:
                raise as_error(error, self.path) from error

    def _read_committed(self) -> None:
        self._txn.abort()
        self._txn = self.env.begin()
        self._measure()
        self._rebase()

    def _measure(self) -> None:
        """Only commits change the size; it is asked for at each turn."""
        self._size = (self.env.info()["last_pgno"] + 1) * self._page_bytes

    def _rebase(self) -> None:
        for name, bucket in self.buckets.items():
            bucket.committed(self._overlaid(name, CommittedRows(self._txn, self.databases[name])))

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
