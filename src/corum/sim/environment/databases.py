"""A leader's database on its way into a simulated member: `member.received` on a simulated disk.

The bytes are a bbolt file, written by the real sender and read by the real reader; only files are
replaced by values on the disk. The machine may die between any two steps.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

from corum.backend.bbolt import Database, load
from corum.backend.memory_backend import MemoryBackend, MemoryDisk
from corum.mvcc.rebuild import rebuild_index
from corum.sim.environment.log import Machine


class ImageDatabase(Database):
    """A bbolt file that is a value."""

    def __init__(self, image: bytes) -> None:
        self.path = Path("sim")
        self.file_bytes = len(image)
        self._map: Any = image
        self._meta = self._find_meta()
        self.page_bytes = self._meta.page_bytes

    def close(self) -> None:
        """Do nothing: there is no file."""


class SimBackend(MemoryBackend):
    """A backend in memory whose content can be replaced, as a `LmdbBackend`'s file is."""

    def adopt(self, received: MemoryDisk) -> None:
        """Replace this database with the received one, and drop pending writes."""
        assert self._in_flight is None, "a batch is being written"
        assert self._defragmenting is None, "the backend is being rewritten"
        received.merge(in_place=True)
        self.disk.bases, self.disk.written = received.bases, []
        self._forget_pending()
        for name, bucket in self.buckets.items():
            bucket.committed(self.disk.bases[name])
        self.reread()


class Databases:
    """The simulated form of `daemon.received_databases`, and a `receptions.DatabaseStore`."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine

    def create(self) -> bytearray:
        """A temporary file."""
        self._machine.disk.check_space()
        return _File()

    def discard(self, file: object) -> None:
        """Drop an incomplete database."""

    def keep(self, file: Any, index: int) -> int:
        """Keep a complete database."""
        self._machine.effect("database: before it is kept")
        self._machine.disk.databases[index] = bytes(file)
        self._machine.effect("database: kept")
        return 0

    def prepare(self, file: object, index: int, term: int) -> int:
        """Make a backend of it."""
        self._machine.disk.received[index] = self._made(index, term)
        self._machine.effect("database: prepared")
        return 0

    def _made(self, index: int, term: int) -> MemoryDisk:
        found = MemoryDisk()
        found.error = self._machine.disk.backend.error
        backend = MemoryBackend(found)
        image = ImageDatabase(self._machine.disk.databases[index])
        load(image, backend, consistent_index=index, term=term)
        rebuild_index(backend)
        return found

    def install(self, backend: SimBackend, index: int) -> None:
        """The prepared database takes the place of the backend in use."""
        disk = self._machine.disk
        self._machine.effect("database: before it is installed")
        backend.adopt(disk.received.pop(index))
        self._machine.effect("database: installed")

    def release(self, index: int) -> None:
        """Databases up to this index have been taken over."""
        databases = self._machine.disk.databases
        for kept in (databases, self._machine.disk.received):
            for each in [each for each in kept if each <= index]:
                del kept[each]

    def take_over(self, backend: SimBackend, index: int, term: int) -> None:
        """Install a snapshot's backend at the start, after a crash that followed its log record."""
        self._machine.effect("boot: before a database is taken over")
        backend.adopt(self._made(index, term))
        self._machine.effect("boot: a database was taken over")


class _File(bytearray):
    """Open for writing."""

    def write(self, *pieces: bytes) -> None:
        """Append the data."""
        for data in pieces:
            self += data
