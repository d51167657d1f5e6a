"""The backend on disk: one LMDB file, one named database per bucket.

Why LMDB: readers never wait for the writer, and opening does not read the rows. Cached data lives
in the kernel's page cache instead of the heap. LMDB only writes the file; `lmdb_checksums` reads
it. Both release the GIL while they wait, and this module needs no lock.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path
from stat import S_IMODE
from threading import Lock
from time import perf_counter_ns
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast

import lmdb

from corum.backend import paced_files, schema
from corum.backend.backend import (
    Backend,
    BackendCorrupt,
    BackendError,
    BackendFull,
    Batch,
    DefragmentJob,
    Frame,
    Gather,
    ScrubPlace,
    View,
    WriteCopy,
)
from corum.backend.layered import LayeredBackend
from corum.backend.layers import (
    Base,
    Bucket,
    Data,
    Overlay,
    Row,
    rows_of,
)
from corum.backend.lmdb_checksums import FORMAT, SUMS, Checksums
from corum.backend.lmdb_errors import as_error, is_broken
from corum.backend.lmdb_long_keys import DATABASES, SIDE_DATABASES, LongKeys
from corum.backend.lmdb_map import MAP_BYTES, check_mappable, lock_of, open_mapped
from corum.backend.lmdb_view import Committed, LmdbView
from corum.backend.thresholds import DEFAULT, Thresholds
from corum.common.files import is_same_file, link_file, sync_directory
from corum.common.values import MIB

if TYPE_CHECKING:
    from lmdb import Environment, Transaction

COPIES_AS: Final = f"lmdb-format{FORMAT}-{sys.byteorder}-{sys.maxsize:x}"
"""The format name for copies. It includes the platform, because LMDB files are not portable."""
_PINNING_COMMITS: Final = 8
"""If the file grows while a reader is this many commits behind, that reader is the cause. A batch
takes two commits."""
_JOB_WAIT_S: Final = 1.0

T = TypeVar("T")


class _Batch:
    __slots__ = ("_backend", "_data", "_is_written", "_overlays", "long_keys")

    def __init__(
        self, backend: LmdbBackend, data: Mapping[str, Data], overlays: Sequence[Overlay]
    ) -> None:
        self._backend = backend
        self._data = data
        self._overlays = overlays
        self._is_written = False
        self.long_keys = backend.long_keys
        """The long keys as of this batch."""

    def write(self) -> BackendError | None:
        backend = self._backend
        started = perf_counter_ns()
        try:
            backend.env.reader_check()  # a reader that was killed would pin its pages for ever
            if not self._is_written:
                self.long_keys = backend.long_keys.copy()
                backend.commit_rows(self._rows())
                self._is_written = True
            backend.save_checksums()
        except lmdb.Error as error:
            if is_broken(backend.env):
                return BackendError(f"{backend.path}: {error}")
            return as_error(error, backend.path, MIB + self._bytes())
        except BackendError as error:
            return error
        except OSError as error:
            return BackendError(f"{backend.path}: {error}")
        backend.commit_ns = perf_counter_ns() - started
        return None

    def _rows(self) -> Iterator[tuple[str, Data]]:
        if self._overlays:
            for name in schema.BUCKETS:
                for data in rows_of(self._overlays, name, self._backend.base(name)):
                    yield from self.long_keys.store(name, data)
        for name, data in self._data.items():
            yield from self.long_keys.store(name, data)

    def _bytes(self) -> int:
        return sum(len(k) + len(v or b"") for data in self._data.values() for k, v in data.items())


class _DefragmentJob:
    def __init__(
        self, env: Environment, checksums: Checksums, copy: Path, write_copy: WriteCopy | None
    ) -> None:
        self._write_copy = write_copy
        self._env = env
        self._checksums = checksums
        self._old: int | None = None
        """Keeps the old file open, so that its blocks are freed by `free` and not on the loop."""
        self.copy = copy
        self.copied = False
        self.is_old_unused = False
        self.readers: list[Lock] = []
        """The short jobs on the old file. One that outlasts `free` would free it all at once."""

    def run(self) -> BackendError | None:
        try:
            self._old = os.open(self._env.path(), os.O_RDWR | os.O_CLOEXEC)
            self.copy.unlink(missing_ok=True)
            (self._write_copy or self._compact)(self.copy)
            self.copy.chmod(S_IMODE(os.fstat(self._old).st_mode))
        except BackendError as error:
            return error
        except lmdb.Error as error:
            return as_error(error, self.copy)
        except OSError as error:
            return BackendError(f"{self.copy}: {error}")
        self.copied = True
        return None

    def _compact(self, copy: Path) -> None:
        digests = self._checksums.check_all(self._checksums.trees)
        fd = os.open(copy, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        try:
            paced_files.write_synced(fd, lambda pipe: self._env.copyfd(pipe, compact=True))
        finally:
            os.close(fd)
        check_mappable(copy)
        finish_copy(copy, digests)

    def free(self) -> None:
        if self._old is not None:
            if self.is_old_unused and all(one.acquire(timeout=_JOB_WAIT_S) for one in self.readers):
                self._env.close()
                self._checksums.pages.close()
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
        self._jobs: set[Lock] = set()
        """A lock for each job that reads the file. It is held until the job has run."""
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
        self._committed.release(self)
        self._committed = Committed(self.env, self.checksums, self)
        size = self._measure()
        if size > self._size:
            self._size, self._grown_at = size, self._committed.meta.commit
        self._rebase()

    def commit_rows(self, rows: Iterable[tuple[str, Data]]) -> None:
        """Commit rows by database. They are durable after `save_checksums`."""
        with self.checksums.committing(self.env, self.databases[SUMS]) as txn:
            for database, data in rows:
                _write_rows(txn, self.databases[database], data)

    def save_checksums(self) -> None:
        self.checksums.save(self.env, self.databases[SUMS])

    def write_stored(self, rows: Iterable[tuple[str, Data]]) -> None:
        """Commit the uncommitted rows of another member's copy. Raises BackendError."""
        try:
            self.commit_rows(rows)
            self.save_checksums()
        except lmdb.Error as error:
            raise as_error(error, self.path) from error
        self._committed.release(self)
        self._load()
        self._read_index()

    def base(self, name: str) -> Base:
        """Return the committed rows of a bucket, without those of a batch in flight."""
        return self.long_keys.over(name, self._committed.tables[name])

    # ---- views, sizes, maintenance

    def view(self) -> View:
        self._views.check_capacity()
        overlays = [*self._sealed_overlays, *self._overlays]
        return LmdbView(self._views, self._committed, self.long_keys, overlays, self.buckets)

    def gather(self, bucket: str, keys: list[bytes], frame: Frame, bytes_max: int) -> Gather:
        table, known = self._committed.tables[bucket], self.buckets[bucket].uncommitted(keys)
        return self._holding(lambda _: table.gather(keys, known, frame, bytes_max))

    def scrub(
        self, place: ScrubPlace, bytes_max: int
    ) -> Callable[[], tuple[ScrubPlace | None, int]]:
        def run(committed: Committed) -> tuple[ScrubPlace | None, int]:
            if not self.path.exists():
                raise self._findings.add(self.path, "the file was deleted while it was in use")
            return committed.scrub(place, bytes_max)

        return self._holding(run)

    def _holding(self, read: Callable[[Committed], T]) -> Callable[[], T]:
        """Return `read` as a job that holds the last commit until it has run."""
        committed, holder = self._committed, Lock()
        holder.acquire()
        committed.hold(holder)
        self._jobs.add(holder)

        def run() -> T:
            try:
                return read(committed)
            finally:
                committed.release(holder)
                self._jobs.discard(holder)
                holder.release()

        return run

    @property
    def size_reusable(self) -> int:
        return 0 if self.is_pinned else self._size - self.size_in_use

    @property
    def is_pinned(self) -> bool:
        """Look at LMDB's table of readers, which also lists those of other processes."""
        self.env.reader_check()
        commits = [line.rpartition(" ")[2] for line in self.env.readers().splitlines()]
        return any(int(at) + _PINNING_COMMITS <= self._grown_at for at in commits if at.isdecimal())

    @property
    def size(self) -> int:
        return self._size

    @property
    def size_in_use(self) -> int:
        pages = 2 + sum(table.pages() for table in self._committed.tables.values())  # 2 meta pages
        return min(pages * self.checksums.pages.page_bytes, self.size)

    def defragment(self, write_copy: WriteCopy | None = None) -> DefragmentJob | None:
        if self._is_busy:
            return None
        self._defragmenting = _DefragmentJob(self.env, self.checksums, self._copy, write_copy)
        return self._defragmenting

    def defragmented(self, job: DefragmentJob) -> None:
        assert job is self._defragmenting, "not the rewrite in progress"
        assert isinstance(job, _DefragmentJob)
        if job.copied:
            job.is_old_unused, job.readers = not self._views.open, list(self._jobs)
            self._replace(job.copy)
            self._open()
        else:
            with suppress(OSError):
                job.copy.unlink(missing_ok=True)
                lock_of(job.copy).unlink(missing_ok=True)
        self._defragmenting = None

    def adopt(self, path: Path) -> None:
        assert self._in_flight is None, "a batch is being written"
        assert self._defragmenting is None, "the file is being rewritten"
        old = None if self._views.open or self._jobs else self.env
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
        self._committed.release(self)
        replace_database(path, self.path)

    def close(self) -> None:
        self._views.close_all()
        if not self._durable:
            try:
                self.env.sync(True)
            except lmdb.Error as error:
                raise as_error(error, self.path) from error
        self._committed.release(self)
        self.env.close()
        self.checksums.pages.close()

    # ---- the file

    def _open(self) -> None:
        is_new = not self.path.exists() or not self.path.stat().st_size
        if is_new:
            open_mapped(self.path, self._map_bytes, durable=self._durable).close()
        else:
            _make_writable(self.path)
        # LMDB gets the file only after the check of everything that it reads at the start.
        self.checksums = checksums = Checksums(self.path)
        self._findings = checksums.findings
        checksums.load(checksums.meta)
        if checksums.is_saved:
            checksums.check_free_list()
        self.adopted = checksums.digests
        """If the file had no valid checksums: a checksum of the rows of each table."""
        self.env = open_mapped(self.path, self._map_bytes, durable=self._durable)
        try:
            self._open_tables()
            if is_new:
                sync_directory(self.path.parent)
            self._load()
        except BaseException:
            self.env.close()
            raise

    def _open_tables(self) -> None:
        try:
            with self.env.begin(write=True) as txn:
                for name in (*DATABASES, SUMS):
                    self.databases[name] = self.env.open_db(name.encode(), txn=txn)
            self.checksums.follow()
        except lmdb.Error as error:
            raise as_error(error, self.path) from error
        try:
            self.env.sync()  # the last process may have left its last meta page unsynced
            self.save_checksums()
        except lmdb.Error as error:
            failure = as_error(error, self.path, MIB)
            if not isinstance(failure, BackendFull):  # on a full disk, the first batch saves them
                raise failure from error

    def _load(self) -> None:
        """Point the buckets at the last commit."""
        self._committed = Committed(self.env, self.checksums, self)
        self._size = self._measure()
        self._grown_at = 0
        """The number of the last commit that made the file grow."""
        self.long_keys = LongKeys()
        for name in SIDE_DATABASES:
            self.long_keys.load(name, self._committed.tables[name].range(b"", None, 0))
        if self.buckets:
            self._rebase()
        else:
            for name in schema.BUCKETS:
                self.buckets[name] = Bucket(self.base(name), {}, {})
            self._read_index()

    def _measure(self) -> int:
        return (self._committed.meta.last_page + 1) * self.checksums.pages.page_bytes

    def _rebase(self) -> None:
        for name, bucket in self.buckets.items():
            bucket.committed(self._overlaid(name, self.base(name)))


def finish_copy(path: Path, digests: Mapping[str, int]) -> None:
    """Give checksums to a compacted copy, whose pages LMDB has read and renumbered unchecked.

    `digests` are the checksums of the original's rows. The copy keeps its lock file, so that it can
    be opened on a full disk. Raises BackendError, OSError.
    """
    try:
        with closing(LmdbBackend(path)) as copy:
            is_same = all(copy.adopted.get(name, 0) == digests[name] for name in DATABASES)
    except BackendCorrupt:
        is_same = False
    if not is_same:
        raise BackendError(f"{path} differs from the database that it is a copy of")


def replace_database(new: Path, path: Path) -> None:
    """Rename `new` over `path`, durably. A link without the suffix follows. Raises OSError."""
    link = path.with_suffix("")
    is_linked = link != path and is_same_file(link, path)
    os.replace(new, path)
    if is_linked:
        _link_again(path, link)
    # The old file's lock table must not be shared with the new one.
    try:
        os.replace(lock_of(new), lock_of(path))
    except FileNotFoundError:
        lock_of(path).unlink(missing_ok=True)
    sync_directory(path.parent)


def _make_writable(path: Path) -> None:
    """Open the file for writing once. overlayfs then copies it, which breaks a hard link."""
    link = path.with_suffix("")
    is_linked = link != path and is_same_file(link, path)
    path.open("r+b").close()
    if is_linked and not is_same_file(link, path):
        _link_again(path, link)
        sync_directory(path.parent)


def _link_again(path: Path, link: Path) -> None:
    try:
        link_file(path, link)
    except OSError:  # no link is better than one to outdated data; the next start makes one
        link.unlink()


def _write_rows(txn: Transaction, db: Any, data: Data) -> None:
    """Write rows in key order, for page locality. Appends if all come after the last key."""
    keys = sorted(data)  # takes a third of the time of sorting the items
    if None in data.values():
        for key in keys:
            if data[key] is None:
                txn.delete(key, db=db)
        keys = [key for key in keys if data[key] is not None]
    if keys:
        # Not a list: a batch is too large for the processor's caches, so each pass over it is slow.
        rows = cast("Iterator[Row]", zip(keys, map(data.__getitem__, keys), strict=True))
        with txn.cursor(db) as cursor:
            cursor.putmulti(rows, append=not cursor.last() or bytes(cursor.key()) < keys[0])


if TYPE_CHECKING:
    _CHECKED: type[Backend] = LmdbBackend
