"""Finds the keys of a large deletion in steps, so that other requests are served in between.

The deletion has its revision from the start, but changes no row before its last step. Until then it
is `unfinished` in the store's `ReadView` and in the backend. Both finish it at once before anything
that could notice: a read or write of its keys, a view, a commit. See decision 13.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable
from typing import Final, Protocol

from corum.backend import Backend, schema
from corum.backend.layers import Data
from corum.mvcc.buckets import Buckets
from corum.mvcc.index import DEAD, LEASE, LEASE_ID, NO_LEASE, STORED, Row
from corum.mvcc.large_deletion import LargeDeletion
from corum.mvcc.reads import ReadView
from corum.mvcc.revision import stored_tombstone

STEP_KEYS: Final = 1_000
"""Keys that one step reads (about 1 ms)."""

LeaseChange = tuple[bytes, int, int]
"""(key, lease it was attached to, lease it is attached to now); 0 = none. They differ."""


class Written(Protocol):
    """The store, as far as a transaction writes to it."""

    @property
    def backend(self) -> Backend: ...
    @property
    def reads(self) -> ReadView: ...
    @property
    def buckets(self) -> Buckets: ...
    @property
    def between(self) -> Callable[[], None]: ...
    def advance(self, revision: int) -> None: ...


class Deletion:
    """Deletes the live keys of [start, end) at the revisions from (main, sub) on."""

    def __init__(
        self,
        store: Written,
        main: int,
        sub: int,
        start: bytes,
        end: bytes | None,
        only: list[bytes] | None = None,
    ) -> None:
        """`only`: delete just these keys of the range, which are sorted."""
        assert store.reads.unfinished is None, "two large deletions at once"
        self._store = store
        self._main = main
        self._sub = sub
        self.start: Final = start
        self.end: Final = end
        self._only = only
        self._next: bytes | None = start
        self._above: list[Row] = []
        """New records of keys that are long or not committed: an overlay does not reach them."""
        self._unleased: Data = {}
        self._waiting: list[Callable[[], None]] = []
        self.keys: list[bytes] = []
        """The keys found so far, in order."""
        self.lease_changes: list[LeaseChange] = []
        self.lists_leases = only is None
        """Whether `lease_changes` is filled; otherwise the caller detaches the keys."""
        store.reads.unfinished = store.backend.unfinished = self

    @property
    def is_done(self) -> bool:
        return self._next is None

    def when_done(self, then: Callable[[], None]) -> None:
        """Call `then` after the last step. It must not use the store."""
        self._waiting.append(then)

    def covers(self, start: bytes, end: bytes | None) -> bool:
        """Whether it may delete a key of [start, end)."""
        if self._only is None:
            return (self.end is None or start < self.end) and (end is None or self.start < end)
        at = bisect_left(self._only, start)
        return at < len(self._only) and (end is None or self._only[at] < end)

    def finish(self) -> None:
        """Take all remaining steps."""
        while not self.is_done:
            self.step()
            self._store.between()

    def step(self) -> None:
        """Read the next keys. The last step deletes all of them."""
        start = self._next
        assert start is not None, "a step after the last one"
        sealed, pending = self._store.buckets.current.layers
        for key, record in self._read(start):
            if record[DEAD]:
                continue
            if key in pending or key in sealed or len(key) > schema.KEY_SIZE_MAX:
                stone = stored_tombstone(self._main, self._sub + len(self.keys))
                self._above.append((key, stone + record))
            if record[LEASE_ID] != NO_LEASE:
                self._unleased[record[STORED]] = None
                if self.lists_leases:
                    self.lease_changes.append((key, LEASE.unpack(record[LEASE_ID])[0], 0))
            self.keys.append(key)
        if self.is_done:
            self._delete()

    def _read(self, start: bytes) -> list[Row]:
        """Return the next rows of the index, and move on."""
        index = self._store.reads.index
        if self._only is None:
            rows = index.range(start, self.end, STEP_KEYS)
            self._next = rows[-1][0] + b"\0" if len(rows) == STEP_KEYS else None
            return rows
        at = bisect_left(self._only, start)
        keys = self._only[at : at + STEP_KEYS]
        self._next = self._only[at + STEP_KEYS] if at + STEP_KEYS < len(self._only) else None
        return [(k, record) for k, record in zip(keys, index.get_many(keys), strict=True) if record]

    def _delete(self) -> None:
        store, buckets = self._store, self._store.buckets
        store.reads.unfinished = store.backend.unfinished = None
        if self.keys:
            for key, record in self._above:
                buckets.put_record(key, record)
            buckets.leased.pending.update(self._unleased)
            store.backend.overlay(LargeDeletion(self._main, self._sub, self.keys))
            store.reads.count_deleted(self.keys)
        while self._waiting:
            self._waiting.pop()()
