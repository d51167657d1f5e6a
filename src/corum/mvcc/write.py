"""Writing keys: one transaction on the store, one main revision for all of its writes.

Writes are visible at once to this transaction and to everything after it on the loop. There is no
rollback, so callers check a request before they write: see `txn.check_apply`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from itertools import repeat
from operator import add
from typing import Final

from corum.backend import schema
from corum.mvcc.deletion_steps import Deletion, LeaseChange, Written
from corum.mvcc.index import (
    DEAD,
    HISTORY,
    INDEXED_KEY,
    INVERT,
    LEASE,
    LEASE_ID,
    NO_LEASE,
    RECORD,
    STORED,
)
from corum.mvcc.reads import EVERYTHING, RangeOptions, RangeResult, bounds
from corum.mvcc.revision import (
    MAIN,
    Change,
    encode_kv,
    encode_tombstones,
    stored_key,
    stored_tombstones,
)

NOTHING_KNOWN: Final[Mapping[bytes, bytes | None]] = {}
NeedsKeys = Callable[[bytes, bytes | None], bool]
"""Whether a large deletion of [start, end) must list all its keys."""

_CHUNK: Final = 1_000  # keys read or deleted at a time: what they need stays in the caches
LARGE_DELETION: Final = 5_000
"""Keys from which on their tombstones are not written by the loop (25 ms)."""


def always(start: bytes, end: bytes | None) -> bool:
    """The `NeedsKeys` of a caller that wants all changes."""
    return True


class Write:
    """One write transaction; `end` it before beginning the next."""

    __slots__ = (
        "_buckets",
        "_changes",
        "_defers",
        "_listed",
        "_main",
        "_needs_keys",
        "_store",
        "_sub",
        "deferred",
        "lease_changes",
        "reads",
        "unlisted",
    )

    def __init__(
        self, store: Written, *, listed: bool, needs_keys: NeedsKeys = always, defers: bool = False
    ) -> None:
        """`listed`: whether `end` has to list the changes. Unless the caller `needs_keys`, a large
        deletion lists only its first key, to report the revision."""
        self._store = store
        self._listed = listed
        self._needs_keys = needs_keys
        self.unlisted: tuple[Deletion, ...] = ()
        """The deletions that listed only their first key."""
        self._defers = defers
        self.deferred: Deletion | None = None
        """A deletion that the caller must step and detach from its leases; needs `defers`."""
        self.reads = store.reads
        self._buckets = store.buckets
        self._main = store.reads.revision + 1
        self._sub = 0
        self._changes: list[Change] = []
        self.lease_changes: list[LeaseChange] = []
        """Leases to attach and detach, in the order of the writes."""

    @property
    def revision(self) -> int:
        """The store's revision as this transaction sees it: one more after its first write."""
        return self._main if self._sub else self._main - 1

    def get(self, key: bytes) -> bytes | None:
        """KeyValue of `key`, earlier writes of this transaction included."""
        return self.reads.get(key)

    def kv(self, record: bytes) -> bytes:
        """The KeyValue of a record that `put` or `delete_range` returned."""
        kv = self._buckets.key.get(record[STORED])
        assert kv is not None, f"no revision {record[STORED].hex()}"
        return kv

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
        """Set `key`; returns the previous record, for `kv`, or None when there was none.

        That the lease exists is for the caller to check.
        """
        main, sub, buckets = self._main, self._sub, self._buckets
        self._sub = sub + 1
        stored = stored_key(main, sub)
        short = len(key) <= schema.KEY_SIZE_MAX
        old = self.reads.record(key)
        prev = None
        if old is None:
            create, version, old_lease = main, 1, 0
            birth_main, birth_sub = main, sub
            self.reads.live += 1
            if buckets.counts:
                buckets.counts.changed((key,), 1)
        elif old[DEAD]:
            create, version, old_lease = main, 1, 0
            birth_main, birth_sub = buckets.supersede_tombstone(old, main, self.reads.compacted)
            self.reads.dead -= 1
            self.reads.live += 1
            if buckets.counts:
                buckets.counts.changed((key,), 1)
        else:
            fields = RECORD.unpack(old)
            old_main, _, old_sub, _, create, version, old_lease, birth_main, birth_sub = fields
            prev = old
            version += 1
            if old_lease:
                buckets.leased.pending[old[STORED]] = None
            history = HISTORY.pack(birth_main, birth_sub, INVERT - old_main, INVERT - old_sub)
            buckets.history.pending[history] = old[STORED] + MAIN.pack(main)
        record = RECORD.pack(main, b"_", sub, False, create, version, lease, birth_main, birth_sub)
        if short:
            buckets.current.pending[key] = record
        else:
            buckets.put_long(key, record)
        kv = encode_kv(key, create, main, version, value, lease)
        buckets.key.pending[stored] = kv
        if lease:
            buckets.leased.pending[stored] = LEASE.pack(lease) + key
        if lease != old_lease:
            self.lease_changes.append((key, old_lease, lease))
        if self._listed:
            self._changes.append((main, key, kv))
        return prev

    def delete_range(self, key: bytes, end: bytes = b"") -> list[bytes]:
        """Delete `key`, or [key, end).

        Returns the records, for `kv`, of the keys that were deleted, in key order. All tombstones
        share the main revision.
        """
        self.reads.settle(key, end)
        if not end:
            record = self.reads.index.get(key)
            if record is None or record[DEAD]:
                return []
            self._bury([key], [record])
            return [record]
        keys, records = self._alive(*bounds(key, end))
        for at in range(0, len(keys), _CHUNK):
            if at:
                self._store.between()
            self._bury(keys[at : at + _CHUNK], records[at : at + _CHUNK])
        return records

    def delete_all(self, key: bytes, end: bytes = b"", *, is_last: bool = False) -> int:
        """Like `delete_range`, but returns only the number of keys, and is faster for very many.

        The transaction's last operation may become `deferred`, which then has the number.
        """
        if end:
            start, stop = bounds(key, end)
            _, rest = self._buckets.current.keys(start, stop, LARGE_DELETION)
            if rest is not None and self._takes_large_deletion():
                deletion = Deletion(self._store, self._main, self._sub, start, stop)
                return self._delete_many(deletion, is_last)
        return len(self.delete_range(key, end))

    def delete_keys(self, keys: list[bytes], *, is_last: bool = False) -> None:
        """Delete the sorted keys of a revoked lease; `lease_changes` does not list them."""
        if len(keys) >= LARGE_DELETION and self._takes_large_deletion():
            end = keys[-1] + b"\0"
            self._delete_many(
                Deletion(self._store, self._main, self._sub, keys[0], end, keys), is_last
            )
            return
        if self.reads.unfinished is not None:
            for key in keys:
                self.reads.settle(key, b"")
        changes = len(self.lease_changes)
        for at in range(0, len(keys), _CHUNK):
            if at:
                self._store.between()
            chunk = keys[at : at + _CHUNK]
            rows = zip(chunk, self.reads.index.get_many(chunk), strict=True)
            alive = {key: record for key, record in rows if record and not record[DEAD]}
            if alive:
                self._bury(list(alive), list(alive.values()))
        del self.lease_changes[changes:]

    def _takes_large_deletion(self) -> bool:
        self.reads.settle()  # overlays must be in the order of their revisions
        return self._store.backend.takes_overlay

    def _delete_many(self, deletion: Deletion, is_last: bool) -> int:
        """Finish the deletion, or defer it once it is sure to delete a key."""
        keys = deletion.keys
        lists_all = self._listed and self._needs_keys(deletion.start, deletion.end)
        defers = self._defers and is_last and not lists_all
        while not (deletion.is_done or (defers and keys)):
            deletion.step()
            self._store.between()
        if deletion.is_done:
            self.lease_changes += deletion.lease_changes
        else:
            self.deferred = deletion
            deletion.lists_leases = False
        self._sub += len(keys)
        if self._listed and keys:
            self._changes += zip(repeat(self._main), keys if lists_all else keys[:1], repeat(None))
            if not lists_all:
                self.unlisted += (deletion,)
        return len(keys)

    def _alive(self, start: bytes, end: bytes | None) -> tuple[list[bytes], list[bytes]]:
        """Return the live keys of a range and their records. Deleting while reading would sort the
        pending rows again for each piece."""
        keys: list[bytes] = []
        records: list[bytes] = []
        while True:
            rows = self.reads.index.range(start, end, _CHUNK)
            alive = [row for row in rows if not row[1][DEAD]] if self.reads.dead else rows
            keys += [key for key, _ in alive]
            records += [record for _, record in alive]
            if len(rows) < _CHUNK:
                return keys, records
            start = rows[-1][0] + b"\0"
            self._store.between()

    def _bury(self, keys: list[bytes], olds: list[bytes]) -> None:
        """Put tombstones on keys that are alive in these records. It works column by column for
        speed: shared parts are made once, and each bucket is updated once."""
        main, buckets = self._main, self._buckets
        stones = stored_tombstones(main, self._sub, len(keys))
        self._sub += len(keys)
        records = map(add, stones, olds)
        if max(map(len, keys)) <= schema.KEY_SIZE_MAX:
            buckets.current.pending.update(zip(keys, records, strict=True))
        else:
            for key, record in zip(keys, records, strict=True):
                buckets.put_record(key, record)
        tombstones = dict(zip(stones, encode_tombstones(keys), strict=True))
        buckets.key.pending.update(tombstones)
        buckets.dead.pending.update(tombstones)
        for key, old in zip(keys, olds, strict=True):
            if old[LEASE_ID] != NO_LEASE:
                buckets.leased.pending[old[STORED]] = None
                self.lease_changes.append((key, LEASE.unpack(old[LEASE_ID])[0], 0))
        self.reads.count_deleted(keys)
        if self._listed:
            self._changes += zip(repeat(main), keys, repeat(None))

    def end(self) -> list[Change]:
        """Make it the store's revision; the changes in order if they were to be listed, [] when
        nothing was written."""
        if self._sub:
            self._store.advance(self._main)
        return self._changes


def put_alone(
    store: Written, key: bytes, value: bytes, known: Mapping[bytes, bytes | None] = NOTHING_KNOWN
) -> tuple[Change, int]:
    """A transaction that is one put without lease: its change, and the lease the key had (0: none).

    This is `begin`, `put` and `end` in one step, for the most common write. `known`: records that
    the caller has just looked up.
    """
    reads, buckets = store.reads, store.buckets
    main = reads.revision + 1
    stored = stored_key(main, 0)
    short = len(key) <= schema.KEY_SIZE_MAX
    if reads.unfinished is not None:
        reads.settle(key, b"")
    old = known[key] if key in known else buckets.current.get(key) if short else None
    # a long key, or a deleted one, needs the general path
    if not short or (old is not None and old[DEAD]):
        write = Write(store, listed=True)
        write.put(key, value)
        leases = write.lease_changes
        return write.end()[0], leases[0][1] if leases else 0
    packed = MAIN.pack(main)
    if old is None:
        create, version, lease, birth_main, birth_sub = main, 1, 0, main, 0
        reads.live += 1
        if buckets.counts:
            buckets.counts.changed((key,), 1)
    else:
        old_main, _, old_sub, _, create, version, lease, birth_main, birth_sub = RECORD.unpack(old)
        version += 1
        if lease:
            buckets.leased.pending[old[STORED]] = None
        history = HISTORY.pack(birth_main, birth_sub, INVERT - old_main, INVERT - old_sub)
        buckets.history.pending[history] = old[STORED] + packed
    record = RECORD.pack(main, b"_", 0, False, create, version, 0, birth_main, birth_sub)
    buckets.current.pending[key] = record
    kv = encode_kv(key, create, main, version, value, 0)
    buckets.key.pending[stored] = kv
    reads.revision = main
    buckets.index_meta.pending[INDEXED_KEY] = packed
    return (main, key, kv), lease
