"""Writing keys: one transaction on the store, one main revision for all of its writes.

Writes are visible at once to this transaction and to everything after it on the loop. There is no
rollback, so callers check a request before they write: see `txn.check_apply`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from itertools import compress, repeat
from operator import add
from typing import Final, Protocol, cast

from corum.backend import Backend, schema
from corum.mvcc.buckets import Buckets
from corum.mvcc.index import (
    DEAD,
    HISTORY,
    INDEXED_KEY,
    INVERT,
    LEASE,
    LEASE_ID,
    RECORD,
    STORED,
    Row,
)
from corum.mvcc.large_deletion import LargeDeletion
from corum.mvcc.reads import EVERYTHING, RangeOptions, RangeResult, ReadView, bounds
from corum.mvcc.revision import (
    MAIN,
    Change,
    encode_kv,
    encode_tombstones,
    stored_key,
    stored_tombstones,
)

LeaseChange = tuple[bytes, int, int]
"""(key, lease it was attached to, lease it is attached to now); 0 = none. They differ."""

NOTHING_KNOWN: Final[Mapping[bytes, bytes | None]] = {}
Hears = Callable[[bytes, bytes], bool]
"""Whether anybody has to be told of changes to keys from the first to the last of these."""

_CHUNK: Final = 1_000  # keys read or deleted at a time: what they need stays in the caches
_NO_LEASE: Final = bytes(8)
LARGE_DELETION: Final = 5_000
"""Keys from which on their tombstones are not written by the loop (25 ms)."""


def everything(first: bytes, last: bytes) -> bool:
    """The `Hears` of somebody who wants all changes."""
    return True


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


class Write:
    """One write transaction; `end` it before beginning the next."""

    __slots__ = (
        "_buckets",
        "_changes",
        "_hears",
        "_listed",
        "_main",
        "_store",
        "_sub",
        "lease_changes",
        "reads",
    )

    def __init__(self, store: Written, *, listed: bool, hears: Hears = everything) -> None:
        """`listed`: whether `end` has to list the changes. If nobody `hears` a large deletion, only
        its first key is listed, to report the revision."""
        self._store = store
        self._listed = listed
        self._hears = hears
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
        old = buckets.current.get(key) if short else buckets.long.records.get(key)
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

    def delete_all(self, key: bytes, end: bytes = b"") -> int:
        """Like `delete_range`, but returns only how many keys were deleted. For very many keys that
        takes a tenth of the time."""
        if end and self._store.backend.takes_overlay:
            start, stop = bounds(key, end)
            _, rest = self._buckets.current.keys(start, stop, LARGE_DELETION)
            if rest is not None:
                names, leased = self._names(start, stop)
                lease_of = LEASE.unpack
                self.lease_changes += [(key, lease_of(r[LEASE_ID])[0], 0) for key, r in leased]
                return self._delete_many(names, [record[STORED] for _, record in leased])
        return len(self.delete_range(key, end))

    def _names(self, start: bytes, end: bytes | None) -> tuple[list[bytes], list[Row]]:
        """The keys alive in a range, and the records of those with a lease."""
        buckets, index = self._buckets, self.reads.index
        names: list[bytes] = []
        leased: list[Row] = []
        plain = not self.reads.dead and not buckets.leased.range(limit=1)
        at: bytes | None = start
        while at is not None:
            if plain:
                keys, at = buckets.current.keys(at, end, _CHUNK)
                names += keys
            else:
                rows = buckets.current.range(at, end, _CHUNK)
                at = rows[-1][0] + b"\0" if len(rows) == _CHUNK else None
                names += [key for key, record in rows if not record[DEAD]]
                leased += [r for r in rows if r[1][LEASE_ID] != _NO_LEASE and not r[1][DEAD]]
            if at is not None:
                self._store.between()
        long = [row for row in index.long.range(start, end, 0) if not row[1][DEAD]]
        if long:
            names = sorted(names + [key for key, _ in long])
            leased = sorted(leased + [row for row in long if row[1][LEASE_ID] != _NO_LEASE])
        return names, leased

    def _delete_many(self, keys: list[bytes], leased: list[bytes]) -> int:
        """Put tombstones on these living keys, in order, without writing them one by one. `leased`:
        the stored revisions of those with a lease."""
        if not keys:
            return 0
        buckets, current = self._buckets, self._buckets.current
        deletion = LargeDeletion(self._main, self._sub, keys)
        end = keys[-1] + b"\0"
        newer = sorted(current.uncommitted(keys[0], end))
        rows = [(k, r) for k, r in zip(newer, current.get_many(newer), strict=True) if r]
        current.pending.update(deletion.applied(rows))
        for key, record in self.reads.index.long.range(keys[0], end, 0):
            buckets.put_long(key, deletion.record(key, record))
        buckets.leased.pending.update(dict.fromkeys(leased))
        self._store.backend.overlay(deletion)
        self._sub += len(keys)
        self._count(keys)
        if self._listed:
            told = keys if self._hears(keys[0], keys[-1]) else keys[:1]
            self._changes += zip(repeat(self._main), told, repeat(None))
        return len(keys)

    def _count(self, keys: list[bytes]) -> None:
        """These keys, in order, were alive and are deleted."""
        self.reads.live -= len(keys)
        self.reads.dead += len(keys)
        if self._buckets.counts:
            self._buckets.counts.changed(keys, -1)

    def delete_keys(self, keys: list[bytes]) -> None:
        """Delete the keys of a revoked lease, in order. Those that are not there are passed
        over. `lease_changes` does not list them."""
        many = len(keys) >= LARGE_DELETION and self._store.backend.takes_overlay
        names: list[bytes] = []
        leased: list[bytes] = []
        changes = len(self.lease_changes)
        for at in range(0, len(keys), _CHUNK):
            if at:
                self._store.between()
            chunk = keys[at : at + _CHUNK]
            found = self.reads.index.get_many(chunk)
            alive = [record is not None and not record[DEAD] for record in found]
            records = cast("list[bytes]", found)
            if False in alive:
                chunk, records = list(compress(chunk, alive)), list(compress(records, alive))
            if many:
                names += chunk
                leased += [record[STORED] for record in records if record[LEASE_ID] != _NO_LEASE]
            elif chunk:
                self._bury(chunk, records)
        if many:
            self._delete_many(names, leased)
        del self.lease_changes[changes:]

    def _alive(self, start: bytes, end: bytes | None) -> tuple[list[bytes], list[bytes]]:
        """The keys alive in a range, and their records: all of them before any is deleted, since
        what is deleted is pending and would have to be sorted again for each piece."""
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
        """Put tombstones on keys that are alive in these records. Written for long lists: column by
        column, what is the same for all is made once, each bucket is told once."""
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
            if old[LEASE_ID] != _NO_LEASE:
                buckets.leased.pending[old[STORED]] = None
                self.lease_changes.append((key, LEASE.unpack(old[LEASE_ID])[0], 0))
        self._count(keys)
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
