"""Reads and writes the rows of one bucket in an LMDB transaction."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, Protocol, cast

from corum.backend.backend import Row
from corum.backend.layers import Data, Get

if TYPE_CHECKING:
    from lmdb import Cursor, Transaction

_STEP_FIRST: Final = 8
_KEYS_STEP: Final = 64
_STEP_MAX: Final = 1_024


class _Cursor(Protocol):
    """lmdb.Cursor with `buffers=False`, typed as returning bytes."""

    def get(self, key: bytes, /) -> bytes | None: ...
    def set_range(self, key: bytes, /) -> bool: ...
    def first(self) -> bool: ...
    def last(self) -> bool: ...
    def item(self) -> Row: ...
    def key(self) -> bytes: ...
    def iternext(self) -> Iterator[Row]: ...


def _start_of(cursor: _Cursor, start: bytes) -> bool:
    return cursor.set_range(start) if start else cursor.first()


class CommittedRows:
    """The committed rows of one database, as one read transaction sees them."""

    __slots__ = ("_cursor", "_db", "_txn", "get")

    get: Get
    """The cursor's bound `get` method.

    Calling it directly saves a Python frame, and a cursor that stays on its page skips half of the
    tree walk (0.31 vs. 0.40 us).
    """

    def __init__(self, txn: Transaction, db: Any) -> None:
        self._txn = txn
        self._db = db
        # created when first needed, because most transactions use few buckets
        self._cursor: _Cursor | None = None

    def __getattr__(self, name: str) -> Any:
        """Create the cursor on the first access to `get`.

        Storing a bound method as a placeholder would create a reference cycle. The transaction
        would then hold its reader slot (`READERS_MAX`) until the garbage collector runs.
        """
        if name != "get":
            raise AttributeError(name)
        self._open()
        return self.get

    def _open(self) -> _Cursor:
        if self._cursor is None:
            self._cursor = cast("_Cursor", self._txn.cursor(self._db))
            self.get = self._cursor.get
        return self._cursor

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        return list(map(self._open().get, keys))  # measured faster than cursor.getmulti

    def range(self, start: bytes, end: bytes | None, limit: int) -> list[Row]:
        cursor = self._open()
        if not _start_of(cursor, start):
            return []
        rows = cursor.iternext()
        if end is None and 0 < limit <= _STEP_MAX:
            return list(islice(rows, limit))
        out: list[Row] = []
        step = _STEP_FIRST
        while True:
            step = min(step, limit - len(out)) if limit else step
            chunk: list[Row] = list(islice(rows, step))
            if end is not None and chunk and chunk[-1][0] >= end:
                del chunk[bisect_left(chunk, (end, b"")) :]
                return out + chunk
            out += chunk
            if len(chunk) < step or len(out) == limit:
                return out
            step = min(step * 4, _STEP_MAX)

    def keys(self, start: bytes, end: bytes | None, limit: int) -> list[bytes]:
        cursor = self._open()
        if not _start_of(cursor, start):
            return []
        keys = cast("Iterator[bytes]", cast("Cursor", cursor).iternext(keys=True, values=False))
        out: list[bytes] = []
        while len(out) < limit:
            step = min(_KEYS_STEP, limit - len(out))
            chunk = list(islice(keys, step))
            out += chunk
            if end is not None and chunk and chunk[-1] >= end:
                del out[bisect_left(out, end) :]
                break
            if len(chunk) < step:
                break
        return out

    def values(
        self, start: bytes, end: bytes | None, limit: int
    ) -> tuple[list[bytes], bytes | None]:
        cursor = self._open()
        if not _start_of(cursor, start):
            return [], None
        values = cast("Iterator[bytes]", cast("Cursor", cursor).iternext(keys=False, values=True))
        out: list[bytes] = []
        step, at = _STEP_FIRST, start
        while True:
            step = min(step, limit - len(out))
            chunk = list(islice(values, step))
            last = cursor.key() if len(chunk) == step else None
            if end is not None and (last is None or last >= end):
                return out + chunk[: len(self.keys(at, end, step))], None
            out += chunk
            if last is None:
                return out, None
            at = last + b"\0"
            if len(out) == limit:
                return out, at
            step = min(step * 4, _STEP_MAX)

    def last(self) -> Row | None:
        cursor = self._open()
        return cursor.item() if cursor.last() else None

    def entries(self) -> int:
        return self._txn.stat(self._db)["entries"]


def write_rows(txn: Transaction, db: Any, data: Data) -> None:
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
