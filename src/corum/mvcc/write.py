"""Write transactions on the store. All writes of a transaction share one main revision.

Writes are visible at once to this transaction and to everything after it on the loop. There is no
rollback, so callers check a request before they write: see `txn.check_apply`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import repeat
from operator import add
from typing import Final, Protocol

from corum.backend import Backend
from corum.backend.layers import Row
from corum.mvcc.buckets import Buckets
from corum.mvcc.index import (
    BIRTH,
    CREATE,
    DEAD,
    INDEXED_KEY,
    LEASE,
    LEASE_ID,
    NO_LEASE,
    STATE,
    STORED,
    history_key,
)
from corum.mvcc.large_deletion import LargeDeletion
from corum.mvcc.reads import ReadView, bounds
from corum.mvcc.revision import Change, stored_tombstone, stored_tombstones
from corum.pb.codec.key_values import encode_kv, encode_tombstones
from corum.pb.codec.requests import EVERYTHING, RangeOptions
from corum.pb.codec.results import RangeResult

_ZERO: Final = bytes(8)
_LIVE: Final = bytes(1)

LeaseChange = tuple[bytes, int, int]
"""(key, old lease, new lease) for a key whose lease changed. 0 means no lease."""


class Written(Protocol):
    """The parts of the store that a write transaction uses."""

    @property
    def backend(self) -> Backend: ...
    @property
    def between(self) -> Callable[[], None]: ...


class Write:
    """One write transaction; `end` it before beginning the next."""

    __slots__ = (
        "_buckets",
        "_changes",
        "_listed",
        "_main",
        "_store",
        "_sub",
        "is_answer_lost",
        "lease_changes",
        "reads",
    )

    def __init__(self, store: Written, reads: ReadView, buckets: Buckets, *, listed: bool) -> None:
        """Begin a transaction. If `listed` is true, `end` returns its changes."""
        self._store = store
        self._listed = listed
        self.reads = reads
        self._buckets = buckets
        self._main = reads.revision + 1
        self._sub = 0
        self._changes: list[Change] = []
        self.lease_changes: list[LeaseChange] = []
        """Leases to attach and detach, in the order of the writes."""
        self.is_answer_lost = False
        """Whether damage has hit a read that only the answer needs. The writes are complete."""

    @property
    def revision(self) -> int:
        """The store's revision as this transaction sees it: one more after its first write."""
        return self._main if self._sub else self._main - 1

    def get(self, key: bytes) -> bytes | None:
        """Return the KeyValue of `key`, taking this transaction's writes into account."""
        return self.reads.get(key)

    def kv(self, record: bytes) -> bytes:
        """Return the KeyValue of a record that `put` or `delete_range` returned."""
        kv = self._buckets.key.get(record[STORED])
        assert kv is not None, f"no revision {record[STORED].hex()}"
        return kv

    def kvs(self, records: list[bytes]) -> list[bytes]:
        """Return the KeyValues of index records, calling `between` between chunks."""
        kvs: list[bytes] = []
        for piece in self.reads.pieces([record[STORED] for record in records]):
            if kvs:
                self._store.between()
            kvs += piece
        return kvs

    def range(
        self, key: bytes, end: bytes = b"", options: RangeOptions = EVERYTHING
    ) -> RangeResult:
        """Like `Store.range`, with the earlier writes of this transaction."""
        reads = self.reads
        before = reads.revision
        reads.revision = self.revision
        try:
            return reads.range(key, end, options)
        finally:
            reads.revision = before

    def put(self, key: bytes, value: bytes, lease: int = 0) -> bytes | None:
        """Set `key` and return its previous index record (see `kv`), or None if it is new.

        The caller must check that the lease exists.
        """
        main, sub = self._main, self._sub
        self._sub = sub + 1
        prev, record, kv, old_lease = _put(self.reads, self._buckets, main, sub, key, value, lease)
        if lease != old_lease:
            self.lease_changes.append((key, old_lease, lease))
        if self._listed:
            self._changes.append((main, key, kv))
            if prev is not None:
                self.reads.index.note_replaced(record, prev)
        return prev

    def delete_range(self, key: bytes, end: bytes = b"") -> list[bytes]:
        """Delete `key`, or [key, end).

        Returns the index records of the deleted keys in key order; `kv` turns them into KeyValues.
        All tombstones share the main revision.
        """
        if not end:
            record = self.reads.index.get(key)
            if record is None or record[DEAD]:
                return []
            self._write_tombstones([key], [record])
            return [record]
        start, stop = bounds(key, end)
        return self._delete_rows(self._live_rows(start, stop))

    def delete_all(self, key: bytes, end: bytes = b"") -> int:
        """Like `delete_range`, but returns only the number of keys, and is faster for very many."""
        if end and self._store.backend.takes_overlay:
            start, stop = bounds(key, end)
            many = self.reads.thresholds.large_deletion_keys
            if self._buckets.current.keys(start, stop, many)[1] is not None:
                return self._delete_by_overlay(self._live_rows(start, stop))
        return len(self.delete_range(key, end))

    def delete_keys(self, keys: list[bytes]) -> None:
        """Delete the sorted keys of a revoked lease; `lease_changes` does not list them."""
        changes = len(self.lease_changes)
        is_large = len(keys) >= self.reads.thresholds.large_deletion_keys
        if is_large and self._store.backend.takes_overlay:
            self._delete_by_overlay(self._live_rows_of(keys))
        else:
            self._delete_rows(self._live_rows_of(keys))
        del self.lease_changes[changes:]

    def _live_rows(self, start: bytes, end: bytes | None) -> Iterator[list[Row]]:
        """Yield the live keys of a range with their records, in chunks."""
        size = self.reads.thresholds.chunk_keys
        while True:
            rows = self.reads.index.current.range(start, end, size)
            yield [row for row in rows if not row[1][DEAD]] if self.reads.dead else rows
            if len(rows) < size:
                return
            start = rows[-1][0] + b"\0"
            self._store.between()

    def _live_rows_of(self, keys: list[bytes]) -> Iterator[list[Row]]:
        """Like `_live_rows`, for a list of keys."""
        size = self.reads.thresholds.chunk_keys
        for at in range(0, len(keys), size):
            if at:
                self._store.between()
            chunk = keys[at : at + size]
            rows = zip(chunk, self.reads.index.current.get_many(chunk), strict=True)
            yield [(key, record) for key, record in rows if record and not record[DEAD]]

    def _delete_rows(self, chunks: Iterator[list[Row]]) -> list[bytes]:
        """Write the tombstones of live keys, and return their former records."""
        # Read all first: deleting while reading would sort the pending rows again for each chunk.
        columns = [([row[0] for row in rows], [row[1] for row in rows]) for rows in chunks if rows]
        deleted: list[bytes] = []
        for keys, records in columns:
            if deleted:
                self._store.between()
            self._write_tombstones(keys, records)
            deleted += records
        return deleted

    def _delete_by_overlay(self, chunks: Iterator[list[Row]]) -> int:
        """Delete live keys with a `LargeDeletion`, and return their number."""
        main, buckets = self._main, self._buckets
        sealed, pending = buckets.current.layers
        keys: list[bytes] = []
        uncommitted: list[Row] = []  # the overlay does not cover these records
        for rows in chunks:
            for key, record in rows:
                if key in pending or key in sealed:
                    stone = stored_tombstone(main, self._sub + len(keys))
                    uncommitted.append((key, stone + record))
                self._end_lease(key, record)
                if self._listed:
                    self._changes.append((main, key, None))
                keys.append(key)
        if keys:
            pending.update(uncommitted)
            self._store.backend.overlay(LargeDeletion(main, self._sub, keys))
            self.reads.count_deleted(keys)
            self._sub += len(keys)
        return len(keys)

    def _end_lease(self, key: bytes, record: bytes) -> None:
        """Detach a deleted key from its lease, if it has one."""
        if record[LEASE_ID] != NO_LEASE:
            self._buckets.leased.pending[record[STORED]] = None
            self.lease_changes.append((key, LEASE.unpack(record[LEASE_ID])[0], 0))

    def _write_tombstones(self, keys: list[bytes], olds: list[bytes]) -> None:
        """Write tombstones for live `keys`, whose index records are `olds`.

        For speed, shared parts are built once and each bucket is updated once.
        """
        main, buckets = self._main, self._buckets
        stones = stored_tombstones(main, self._sub, len(keys))
        self._sub += len(keys)
        records = map(add, stones, olds)
        buckets.current.pending.update(zip(keys, records, strict=True))
        tombstones = dict(zip(stones, encode_tombstones(keys), strict=True))
        buckets.key.pending.update(tombstones)
        buckets.dead.pending.update(tombstones)
        for key, old in zip(keys, olds, strict=True):
            self._end_lease(key, old)
        self.reads.count_deleted(keys)
        if self._listed:
            self._changes += zip(repeat(main), keys, repeat(None))

    def end(self) -> list[Change]:
        """Advance the store's revision if anything was written. Returns the changes if `listed`."""
        if self._sub:
            _advance(self.reads, self._buckets, self._main)
        return self._changes


def put_alone(reads: ReadView, buckets: Buckets, key: bytes, value: bytes) -> tuple[Change, int]:
    """Apply one put without a lease. Return its change and the key's previous lease, or 0.

    This combines `begin`, `put` and `end` for the most common write.
    """
    main = reads.revision + 1
    _, _, kv, old_lease = _put(reads, buckets, main, 0, key, value, 0)
    _advance(reads, buckets, main)
    return (main, key, kv), old_lease


def _advance(reads: ReadView, buckets: Buckets, revision: int) -> None:
    assert revision == reads.revision + 1, f"{revision} after {reads.revision}"
    reads.revision = revision
    buckets.index_meta.pending[INDEXED_KEY] = revision.to_bytes(8, "big")


def _put(
    reads: ReadView, buckets: Buckets, main: int, sub: int, key: bytes, value: bytes, lease: int
) -> tuple[bytes | None, bytes, bytes, int]:
    """Write a put's rows. Returns the old live record, the new one, the KeyValue and the old lease.

    The rows are spliced from bytes, which takes half the time of `RECORD.pack`.
    """
    main_bytes, sub_bytes = main.to_bytes(8, "big"), sub.to_bytes(8, "big") if sub else _ZERO
    stored = b"%b_%b" % (main_bytes, sub_bytes)
    old = buckets.current.get(key)
    birth = main_bytes + sub_bytes if old is None else old[BIRTH]
    if old is None or old[DEAD]:
        if old is not None:
            buckets.supersede_tombstone(old, main)
            reads.dead -= 1
        old, create, create_bytes, version, old_lease = None, main, main_bytes, 1, 0
        reads.live += 1
        if buckets.counts:
            buckets.counts.changed((key,), 1)
    else:
        create, version, old_lease = STATE.unpack_from(old)
        create_bytes, version = old[CREATE], version + 1
        if old_lease:
            buckets.leased.pending[old[STORED]] = None
        buckets.history.pending[history_key(old)] = old[STORED] + main_bytes
    lease_bytes = NO_LEASE
    if lease:
        lease_bytes = LEASE.pack(lease)
        buckets.leased.pending[stored] = lease_bytes + key
    version_bytes = version.to_bytes(8, "big")
    record = b"%b%b%b%b%b%b" % (stored, _LIVE, create_bytes, version_bytes, lease_bytes, birth)
    buckets.current.pending[key] = record
    buckets.key.pending[stored] = kv = encode_kv(key, create, main, version, value, lease)
    return old, record, kv, old_lease
