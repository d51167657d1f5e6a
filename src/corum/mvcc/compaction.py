"""Deletes superseded revisions a slice at a time, so that a compaction delays no request.

Whether a compaction to revision C deletes a row depends only on facts that no later write changes.
So slices may have any size, other writes may run between them, and after a crash the compaction
starts again. The rules are:

- a superseded revision is deleted if the revision that superseded it is <= C;
- a tombstone is deleted if it is < C. One exactly at C stays until the next compaction, so that a
  watcher that starts at C still sees the deletion (as etcd since 3.5.16).

Reads below C have been refused since `Store.compact`, so no client can see the deletions.

A tombstone is deleted after the revisions that it ended. Otherwise a copy of the database made in
between (a snapshot for a member, a backup) would show a deleted key as alive. So superseded puts go
first, then dead keys with their last puts and tombstones, then the tombstones of keys that have
been put again since.
"""

from __future__ import annotations

from typing import Protocol

from corum.backend import Backend
from corum.mvcc.buckets import Buckets
from corum.mvcc.index import ENDED, ENDED_BY, LAST_STORED, MOD, NEXT, STORED
from corum.mvcc.reads import ReadView
from corum.mvcc.revision import MAIN, stored_key
from corum.pb.codec.key_values import key_of


class Compacted(Protocol):
    """The parts of the store that a compaction uses."""

    @property
    def backend(self) -> Backend: ...
    @property
    def reads(self) -> ReadView: ...
    @property
    def buckets(self) -> Buckets: ...
    def compaction_done(self, compaction: Compaction) -> None: ...


class Compaction:
    """The deletions of one compaction, made in steps until `done`."""

    __slots__ = ("_at", "_phase", "_phases", "_store", "done", "removed", "revision")

    def __init__(self, store: Compacted, revision: int) -> None:
        self._store = store
        self._at = b""
        self._phases = (self._puts, self._dead, self._tombstones)
        self._phase = 0
        self.revision = revision
        self.removed = 0
        """Revisions deleted so far (`etcd_debugging_mvcc_db_compaction_keys_total`)."""
        self.done = False

    def step(self, limit: int = 1_000) -> bool:
        """Delete the superseded rows among the next `limit`; returns True when finished."""
        if not self.done:
            # The index on disk may lag behind the revisions on disk. Write it before deleting any
            # revision: if a tombstone were deleted first, a crash would bring its key back to life.
            self._store.backend.flush_own()
            self._store.reads.retained = max(self._store.reads.retained, self.revision)
            last = self._phases[self._phase](limit)
            if last is not None:
                self._at = last + b"\0"
            elif self._phase < len(self._phases) - 1:
                self._at = b""
                self._phase += 1
            else:
                self.done = True
                self._store.compaction_done(self)
        return self.done

    def rewind(self) -> None:
        """Start again with the first row."""
        self._at, self._phase = b"", 0

    def _dead(self, limit: int) -> bytes | None:
        """Remove deleted keys' last puts, and also their tombstones if those are compacted."""
        reads, buckets = self._store.reads, self._store.buckets
        kept = stored_key(self.revision, 0)
        rows = buckets.dead.range(self._at, stored_key(self.revision + 1, 0), limit)
        for stone, kv in rows:
            key = key_of(kv)
            record = reads.index.get(key)
            assert record is not None, f"no record of the dead key {key!r}"
            buckets.key.delete(record[LAST_STORED])
            if stone < kept:
                buckets.current.delete(key)
                buckets.dead.delete(stone)
                buckets.key.delete(stone)
                reads.dead -= 1
                self.removed += 1
        self.removed += len(rows)
        return rows[-1][0] if len(rows) == limit else None

    def _puts(self, limit: int) -> bytes | None:
        """Remove superseded puts. History rows that name a tombstone stay for `_tombstones`."""
        buckets = self._store.buckets
        bound = MAIN.pack(self.revision)
        rows = buckets.history.range(self._at, None, limit)
        gone = [(key, row) for key, row in rows if row[ENDED] <= bound]
        buckets.key.pending.update(dict.fromkeys([row[STORED] for _, row in gone]))
        done = [key for key, row in gone if not row[ENDED_BY]]
        buckets.history.pending.update(dict.fromkeys(done))
        self.removed += len(gone)
        return rows[-1][0] if len(rows) == limit else None

    def _tombstones(self, limit: int) -> bytes | None:
        """Remove the tombstones of keys that were put again."""
        buckets = self._store.buckets
        bound = MAIN.pack(self.revision)
        rows = buckets.history.range(self._at, None, limit)
        ended = [(key, row[ENDED_BY], row[NEXT]) for key, row in rows if row[ENDED_BY]]
        gone = [(key, stone) for key, stone, after in ended if stone[MOD] < bound or after <= bound]
        buckets.history.pending.update(dict.fromkeys([key for key, _ in gone]))
        buckets.key.pending.update(dict.fromkeys([stone for _, stone in gone]))
        self.removed += len(gone)
        return rows[-1][0] if len(rows) == limit else None
