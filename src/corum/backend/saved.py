"""Read-only access to a database file in either format: etcd's bbolt or corum's LMDB."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Protocol

from corum.backend.backend import Row
from corum.backend.bbolt_read import Database
from corum.backend.lmdb_read import LmdbFile, is_lmdb


class SavedBucket(Protocol):
    """One bucket of a file."""

    name: bytes

    def get(self, key: bytes) -> bytes | None:
        """Return the value of `key`, or None."""
        ...

    def last(self) -> Row | None:
        """Return the row with the greatest key."""
        ...

    def scan(self) -> Iterator[list[Row]]:
        """Yield all rows in key order, in non-empty batches."""
        ...


class Saved(Protocol):
    """An open database file. A context manager."""

    @property
    def size(self) -> int:
        """Bytes of pages in use or free."""
        ...

    def buckets(self) -> Iterator[SavedBucket]:
        """Yield the file's etcd buckets, sorted by name."""
        ...

    def __enter__(self) -> Saved: ...

    def __exit__(self, *_: object) -> None: ...


def open_saved(path: Path) -> Saved:
    """Open a bbolt or LMDB file. Raises OSError, BboltError, BackendError."""
    return LmdbFile(path) if is_lmdb(path) else Database(path)


def value_in(saved: Saved, bucket: str, key: bytes) -> bytes | None:
    """Return the value of `key` in `bucket`, or None if either is missing."""
    name = bucket.encode()
    found = next((each for each in saved.buckets() if each.name == name), None)
    return None if found is None else found.get(key)
