"""Converts databases received from peers, or left by Go etcd, into corum backends.

snap/tmp*               a database that is being received
snap/<index>.snap.db    a complete database; its snapshot may not be in the log yet
db.lmdb.received*       a backend being built, from a complete database or from incoming data
db.lmdb.whole-<index>   a backend built on the fly; its snapshot may not be in the log yet
snap/db                 a link to db.lmdb, a copy of it, or the database of a Go etcd
snap/db.taken-over      Go etcd's database, renamed after the import
snap/db.unused          any other file that was found in the place of the link
"""

from __future__ import annotations

import fcntl
import filecmp
import itertools
import os
import tempfile
import time
from collections.abc import Generator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Final

from corum.backend import BackendError, schema
from corum.backend.bbolt import (
    HEAD_BYTES,
    Arrival,
    BboltError,
    Database,
    Filling,
    commit,
    load,
    spans_of,
)
from corum.backend.copying import MARK, Copy
from corum.backend.layers import Data
from corum.backend.lmdb_backend import LmdbBackend
from corum.backend.lmdb_read import is_lmdb
from corum.backend.lmdb_writer import replace_database
from corum.backend.saved import open_saved, value_in
from corum.common import system
from corum.common.files import is_same_file, sync_directory
from corum.raft import Snapshot
from corum.telemetry.logger import Logger
from corum.wal import DataDir, DataDirLocked, SnapshotFiles
from corum.wal.datadir import BACKEND_NAME

if TYPE_CHECKING:
    from corum.backend.backend import Backend
    from corum.backend.bbolt_stream import Span

SUFFIX: Final = ".received"
TAKEN_OVER: Final = "db.taken-over"
"""The name of Go etcd's database after its import. Only its consistent index is still read."""
_UNUSED: Final = "db.unused"


class Received:
    """Turns received databases into backends. `install` runs on the loop, the rest in workers."""

    def __init__(self, data: DataDir) -> None:
        self._files = SnapshotFiles(data.snap)
        self._backend = data.backend
        self._ready = made_of(data.backend)
        self._count = itertools.count(1)
        self._prepared: dict[int, Path] = {}
        """Prepared backends by snapshot index. There can be two at once, and an index can recur,
        because the leader resends snapshots that it considers lost."""
        for left in data.backend.parent.glob(f"{self._ready.name}*"):
            left.unlink()  # left by an earlier start
        self._data = data

    def create(self) -> Arriving:
        """Create a temporary file for an incoming database. Raises OSError."""
        fd, name = tempfile.mkstemp(prefix="tmp", dir=self._files.directory)
        return Arriving(fd, Path(name), self._next_path())

    def _next_path(self) -> Path:
        return self._ready.with_name(f"{self._ready.name}{next(self._count)}")

    def discard(self, file: Arriving) -> None:
        """Delete an incomplete database."""
        file.close()

    def keep(self, file: Arriving, index: int) -> int:
        """Keep a complete database, and sync it if it is a file. Raises OSError."""
        if file.building is not None:
            return 0
        began_ns = time.monotonic_ns()
        file.sync()
        took_ns = time.monotonic_ns() - began_ns
        os.rename(file.path, self._files.database_path(index))
        sync_directory(self._files.directory)
        return took_ns

    def prepare(self, file: Arriving, index: int, term: int) -> int:
        """Convert the database for `index` to a backend, or sync one that was built on the fly.

        Raises BboltError, BackendError, OSError.
        """
        took_ns = 0
        if file.building is None:
            path = self._next_path()
            make(self._files.database_path(index), path, index, term)
        else:
            path = whole_of(self._backend, index)
            began_ns = time.monotonic_ns()
            file.finish(index, term, path)
            took_ns = time.monotonic_ns() - began_ns
        before, self._prepared[index] = self._prepared.get(index), path
        if before is not None and before != path:
            _remove(before)
        return took_ns

    def install(self, backend: Backend, snapshot: Snapshot) -> None:
        """Replace the active backend with the one prepared for this snapshot."""
        backend.adopt(self._prepared.pop(snapshot.index))

    def release(self, index: int) -> None:
        """Delete received databases up to the installed index."""
        self._files.release_databases(index + 1)
        self.forget(index)
        for old in [each for each in list(self._prepared) if each <= index]:
            _remove(self._prepared.pop(old))

    def forget(self, index: int | None = None) -> None:
        """Delete the backends prepared for snapshots up to `index`, or all if it is None."""
        last = None if index is None else whole_of(self._backend, index).name
        for left in self._backend.parent.glob(whole_of(self._backend, None).name + "*"):
            if last is None or left.name <= last:
                left.unlink(missing_ok=True)

    def take_over_etcd(self, logger: Logger) -> None:
        """Import the file `snap/db` at the start, if it is newer than the backend.

        The file is kept but renamed, so that Go etcd cannot start on the outdated data. Raises
        DataDirLocked if a Go etcd is using it.
        """
        found = self._data.bbolt
        self._tidy_links()
        if not self._data.has_other_database():
            return
        with _bbolt_locked(found):
            name = _UNUSED if is_lmdb(found) else TAKEN_OVER
            try:
                index = index_in(found) if self._backend.exists() else None
            except (BboltError, BackendError) as error:
                # If the backend is too old for the log, the start fails later.
                logger("warn", "ignoring an unreadable database", error=str(error))
                index, name = 0, _UNUSED
            if index is None or index > _index_of(self._backend):
                logger("info", "taking over the backend of another etcd", path=str(found))
                make(found, self._ready, None, 0)
                replace_database(self._ready, self._backend)
            os.rename(found, kept := found.with_name(name))
        if name == _UNUSED:
            logger("warn", "set aside a second database, which is not used", path=str(kept))
        _lock_of(found).unlink(missing_ok=True)

    def _tidy_links(self) -> None:
        """Undo what other programs have done to the link, which the start then makes again."""
        link, backend = self._data.bbolt, self._backend
        if is_same_file(renamed := link.with_name(TAKEN_OVER), backend):  # by an earlier release
            renamed.unlink()
        if self._data.has_other_database():
            # `cp -r` and `rsync` make two files of the two names.
            if backend.exists() and is_lmdb(link) and filecmp.cmp(link, backend, shallow=False):
                _remove(link)
        elif is_bbolt(backend):  # someone has copied it through the link
            link.unlink(missing_ok=True)
            os.rename(backend, link)


class Arriving:
    """An incoming database.

    A raw copy or a key-ordered bbolt image is built into a backend as it arrives. Any other image
    is saved to a file first.
    """

    def __init__(self, fd: int, path: Path, backend: Path) -> None:
        self.path = path
        self._file = open(fd, "wb")  # noqa: SIM115  # closed by `close`
        self._backend = backend
        self._head: bytes | None = b""
        """The first bytes, buffered until the format can be detected; then None."""
        self.building: Building | Copy | None = None

    def write(self, *pieces: bytes) -> None:
        """Append the next chunks of the database. Raises OSError, BboltError, BackendError."""
        if self._head is not None:
            data = b"".join((self._head, *pieces))
            self._head = data if len(data) < HEAD_BYTES else None
            if self._head is not None:
                return
            pieces = (data,)
            spans = spans_of(data[:HEAD_BYTES])
            if spans is not None:
                self.building = Building(self._backend, spans)
            elif data.startswith(MARK):
                self.building = Copy(self._backend)
        if self.building is not None:
            self.building.feed(pieces)
        else:
            self._file.writelines(pieces)

    def sync(self) -> None:
        """Flush, sync and close the file. Raises OSError."""
        self._file.write(self._head or b"")
        self._file.flush()
        system.sync(self._file.fileno())
        self._file.close()

    def finish(self, index: int, term: int, path: Path) -> None:
        """Finish the backend at this index and term, and store it durably at `path`.

        Raises BboltError, BackendError, OSError.
        """
        building, self.building = self.building, None
        assert building is not None, "it is a file"
        self.close()
        try:
            if isinstance(building, Copy):
                _complete_copy(self._backend, building.finish(), index, term)
            else:
                building.finish(index, term)
            os.rename(self._backend, path)
        finally:
            _remove(self._backend)
        sync_directory(path.parent)

    def close(self) -> None:
        """Abandon the incomplete database; idempotent."""
        self._file.close()
        self.path.unlink(missing_ok=True)
        if self.building is not None:
            self.building.close()
            self.building = None
            _remove(self._backend)


def _complete_copy(path: Path, rows: list[tuple[str, Data]], index: int, term: int) -> None:
    """Add the sender's uncommitted rows to its file, and commit with this index and term."""
    with closing(LmdbBackend(path, durable=False)) as backend:
        backend.write_stored(rows)
        commit(backend, index, term)


class Building:
    """Builds a backend from a database as it arrives. It is valid only after `finish`."""

    def __init__(self, path: Path, spans: Sequence[Span]) -> None:
        from corum.mvcc.rebuild import Indexing

        _remove(path)
        self._backend = LmdbBackend(path, durable=False)
        self._arrival = Arrival(spans)
        self._filling = Filling(self._backend)
        self._indexing = Indexing(self._backend)

    def feed(self, pieces: Sequence[bytes]) -> None:
        """Parse the next chunks and store their rows. Raises BboltError, BackendError."""
        for bucket, rows in self._arrival.feed(*pieces):
            name = bucket.decode("utf-8", "backslashreplace")
            if name not in schema.ETCD_BUCKETS:
                continue
            due = self._filling.add(name, rows)
            if name == schema.KEY:
                self._indexing.add(rows)
            if due:
                commit(self._backend, 0, 0)  # index 0: the database is not complete yet

    def finish(self, index: int, term: int) -> None:
        """Commit at this index and term, then close. Raises BboltError, BackendError."""
        try:
            self._arrival.finish()
            self._indexing.finish()
            commit(self._backend, index, term)
        finally:
            self._backend.close()

    def close(self) -> None:
        """Abandon the incomplete database."""
        self._backend.close()


@contextmanager
def _bbolt_locked(path: Path) -> Generator[None]:
    """Lock the file against writers; raises DataDirLocked if a Go etcd holds it."""
    with path.open("rb") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            raise DataDirLocked(f"{path} is used by another process") from None
        yield


def taken_over_index(data: DataDir) -> int:
    """Return the consistent index of the database imported from Go etcd, or 0 without one."""
    path = data.bbolt.with_name(TAKEN_OVER)
    # An earlier release gives this name to the link.
    return index_in(path) if is_bbolt(path) else 0


def is_bbolt(path: Path) -> bool:
    if not path.exists() or is_lmdb(path):
        return False
    try:
        Database(path).close()
    except BboltError:
        return False
    return True


def index_in(database: Path) -> int:
    """Return the consistent index of a database file."""
    with open_saved(database) as saved:
        return schema.from_u64(value_in(saved, schema.META, schema.CONSISTENT_INDEX))


def _index_of(path: Path) -> int:
    """Return the consistent index of a corum backend that is not open."""

    backend = LmdbBackend(path)
    try:
        return consistent_index(backend)
    finally:
        backend.close()


def made_of(backend: Path) -> Path:
    """Return the path at which a replacement for `backend` is built."""
    return backend.with_name(backend.name + SUFFIX)


def whole_of(backend: Path, index: int | None) -> Path:
    """Return the path of the backend prepared for `index`, or the common prefix for None."""
    name = f"{backend.name}.whole-"
    return backend.with_name(name if index is None else f"{name}{index:016x}")


def _remove(path: Path) -> None:
    path.unlink(missing_ok=True)
    _lock_of(path).unlink(missing_ok=True)


def _lock_of(path: Path) -> Path:
    return path.with_name(path.name + "-lock")


def make(database: Path, path: Path, index: int | None, term: int) -> None:
    """Convert a database file to a backend at `path`.

    If `index` is None, the file's own index and term are used.

    Raises BboltError, BackendError, OSError.
    """
    from corum.mvcc.rebuild import rebuild_index

    _remove(path)
    with open_saved(database) as source:
        if index is None:
            index = schema.from_u64(value_in(source, schema.META, schema.CONSISTENT_INDEX))
            term = schema.from_u64(value_in(source, schema.META, schema.TERM))
        backend = LmdbBackend(path, durable=False)
        try:
            load(source, backend, consistent_index=index, term=term)
            rebuild_index(backend)
        finally:
            backend.close()


def consistent_index(backend: Backend) -> int:
    """Return the index of the last entry applied to the backend."""
    return schema.from_u64(backend.get(schema.META, schema.CONSISTENT_INDEX))


def take_over(database: Path, backend: Backend, snapshot: Snapshot) -> None:
    """Finish installing a snapshot at startup, if the member crashed after logging it.

    Raises FileNotFoundError when the database is not there.
    """
    path = database.with_name(BACKEND_NAME)
    whole = whole_of(path, snapshot.index)
    if whole.exists():
        backend.adopt(whole)
        return
    if not database.exists():
        raise FileNotFoundError(
            f"snapshot at index {snapshot.index} is newer than the backend, and {database} is gone"
        )
    ready = made_of(path)
    make(database, ready, snapshot.index, snapshot.term)
    backend.adopt(ready)
