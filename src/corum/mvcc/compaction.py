"""Deletes superseded revisions a slice at a time, and hashes the history on the way.

Whether a compaction to revision C deletes a row depends only on facts that no later write changes.
So slices may have any size, other writes may run between them, and after a crash the compaction
starts again. The rules are:

- a superseded revision is deleted if the revision that superseded it is <= C;
- a tombstone is deleted if it is < C. One exactly at C stays until the next compaction, so that a
  watcher that starts at C still sees the deletion (as etcd since 3.5.16).

Reads below C have been refused since `Store.compact`, so no client can see the deletions.

Revisions are deleted in their own order (`sweep`). A commit then rewrites few pages and frees whole
ones, which the next commits fill. A tombstone also goes after the puts that it ended; otherwise a
copy of the database made in between (a snapshot for a member, a backup) would show a deleted key as
alive. The index rows follow, each bucket in its own order: dead keys, then the history.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from typing import Final, Protocol

from corum._transport import crc32c
from corum.backend import Backend, Reader, schema
from corum.backend.chunks import Chunk
from corum.common.values import MIB, value
from corum.mvcc.buckets import Buckets
from corum.mvcc.hashing import HashKv
from corum.mvcc.index import ENDED, ENDED_BY, NEXT, Row
from corum.mvcc.reads import ReadView
from corum.mvcc.revision import MAIN, stored_key, tombstones_among
from corum.mvcc.sweep import HISTORY_DISCOUNT, BucketOf, Sweep, after
from corum.pb.codec.key_values import key_of

SLICE_BYTES: Final = 4 * MIB
_PAGE_BYTES: Final = 4_096
_INLINE_BYTES: Final = _PAGE_BYTES // 2
_HISTORY_ROW_BYTES: Final = 128  # with its share of a half-empty page
_NEIGHBOUR_ROWS: Final = 400  # more than three pages of `_PAGE_BYTES` hold


class Compacted(Protocol):
    """The parts of the store that a compaction uses."""

    @property
    def backend(self) -> Backend: ...
    @property
    def reads(self) -> ReadView: ...
    @property
    def buckets(self) -> Buckets: ...
    def compaction_done(self, compaction: Compaction) -> None: ...


@value
class Deletions:
    """The rows that one slice has found."""

    effort: int
    """The cost of the slice, in revisions."""
    rewritten_bytes: int
    """An estimate of the pages that a commit writes to delete these rows."""
    revisions: Sequence[bytes] = ()
    dead_keys: Sequence[Row] = ()
    """The tombstone's stored key, and the user key."""
    history: Sequence[bytes] = ()
    is_last: bool = False


class _Hash:
    """The hash that Go etcd computes during a compaction (server/storage/mvcc/hash.go@v3.6).

    It covers the rows after the previous compaction, and the older puts that this one keeps. If it
    keeps no row at all, the hash covers all older puts that the previous one has left.
    """

    def __init__(self, previous: int, *, is_previous_done: bool) -> None:
        self.previous: Final = previous
        self._newer = stored_key(max(previous + 1, 0), 0)
        self._crc = crc32c(schema.KEY.encode(), 0)
        self._crc_if_none_kept = self._crc if is_previous_done else None
        self._keeps_any = False

    def add(self, chunk: Chunk, revisions: list[bytes], gone: set[bytes]) -> None:
        """`revisions` are the chunk's keys."""
        self._keeps_any |= len(gone) < len(revisions)
        older = revisions[: bisect_left(revisions, self._newer)]
        unhashed = set(tombstones_among(older))
        if not self._keeps_any and self._crc_if_none_kept is not None:
            self._crc_if_none_kept = chunk.crc32c(self._crc_if_none_kept, unhashed)
        self._crc = chunk.crc32c(self._crc, unhashed | gone.intersection(older))

    @property
    def result(self) -> int | None:
        return self._crc if self._keeps_any else self._crc_if_none_kept


class Compaction:
    """One compaction. Until `done`, call `find` in any thread and then `delete` on the loop."""

    def __init__(self, store: Compacted, revision: int, previous: int | None = None) -> None:
        """`previous` is the compacted revision before this one. Without it there is no hash."""
        self._store = store
        self.revision: Final = revision
        self.done = False
        self.hash: HashKv | None = None
        """Set at the end, unless the compaction was interrupted."""
        self.rewind()
        if previous is not None:
            finished = store.buckets.meta.get(schema.FINISHED_COMPACT)
            is_done = previous < 0 or finished == stored_key(previous, 0)
            self._hash = _Hash(previous, is_previous_done=is_done)

    @property
    def will_hash(self) -> bool:
        """Whether the compaction ends with a hash, unless it is interrupted."""
        return self._hash is not None and self._hash.result is not None

    def rewind(self) -> None:
        """Start again with the first row, and give up the hash. No `find` may be running."""
        end = stored_key(self.revision + 1, 0)
        self._sweep = Sweep(self.revision, end, self._store.reads.thresholds)
        self._hash: _Hash | None = None
        self._dead_from: bytes | None = b""
        self._history_from = b""

    def step(self, limit: int = 1_000) -> bool:
        """Find and delete the next slice on this thread; returns True when finished."""
        if not self.done:
            self.delete(self.find(self._store.backend.bucket, limit, SLICE_BYTES))
        return self.done

    def find(self, bucket: BucketOf, rows_max: int, bytes_max: int) -> Deletions:
        """Read the next slice. After an error, `rewind`."""
        if not self._sweep.done:
            return self._revisions(bucket, rows_max, bytes_max)
        if self._dead_from is not None:
            rows_max = max(1, min(rows_max, bytes_max // _PAGE_BYTES))
            return self._dead_keys(bucket(schema.DEAD), self._dead_from, rows_max)
        rows_max = max(1, min(rows_max * HISTORY_DISCOUNT, bytes_max // _HISTORY_ROW_BYTES))
        return self._history(bucket(schema.HISTORY), rows_max)

    def _revisions(self, bucket: BucketOf, rows_max: int, bytes_max: int) -> Deletions:
        chunk, gone = self._sweep.read(bucket, rows_max, bytes_max)
        revisions, kept = chunk.keys(), stored_key(self.revision, 0)
        gone.update(tombstones_among(revisions[: bisect_left(revisions, kept)]))
        if self._hash is not None:
            self._hash.add(chunk, revisions, gone)
        # A large value has pages of its own, which are not rewritten.
        inline = [size if size < _INLINE_BYTES else _INLINE_BYTES for size in chunk.sizes()]
        leaf_bytes = sum(inline) + 32 * len(revisions)
        rewritten = min(leaf_bytes, len(gone) * _PAGE_BYTES)
        if gone:
            # LMDB also changes a page's neighbours, and a commit that changes a damaged page ends
            # the member. This read checks the following pages first.
            bucket(schema.KEY).keys(revisions[-1], None, _NEIGHBOUR_ROWS)
        return Deletions(self._sweep.effort, rewritten, sorted(gone))

    def _dead_keys(self, dead: Reader, start: bytes, limit: int) -> Deletions:
        rows = dead.range(start, stored_key(self.revision, 0), limit)
        self._dead_from = after(rows, limit)
        keys = [(stone, key_of(kv)) for stone, kv in rows]
        return Deletions(len(rows), len(rows) * _PAGE_BYTES, dead_keys=keys)

    def _history(self, history: Reader, limit: int) -> Deletions:
        bound = MAIN.pack(self.revision)
        rows = history.range(self._history_from, None, limit)
        gone = [
            key for key, row in rows if row[NEXT] <= bound or (row[ENDED] < bound and row[ENDED_BY])
        ]
        if rows:
            self._history_from = rows[-1][0] + b"\0"
        rewritten = min(len(rows) * _HISTORY_ROW_BYTES, len(gone) * _PAGE_BYTES)
        effort = len(rows) // HISTORY_DISCOUNT
        return Deletions(effort, rewritten, history=gone, is_last=len(rows) < limit)

    def delete(self, found: Deletions) -> None:
        """Delete the rows of the last slice."""
        store = self._store
        reads, buckets = store.reads, store.buckets
        # The index on disk may lag behind the revisions on disk. Write it before deleting any
        # revision: if a tombstone were deleted first, a crash would bring its key back to life.
        store.backend.flush_own()
        reads.retained = max(reads.retained, self.revision)
        buckets.key.pending.update(dict.fromkeys(found.revisions))
        tombstones = buckets.dead.get_many([stone for stone, _ in found.dead_keys])
        for (stone, key), tombstone in zip(found.dead_keys, tombstones, strict=True):
            if tombstone is not None:  # otherwise the key was put again after `find`
                buckets.current.delete(key)
                buckets.dead.delete(stone)
                reads.dead -= 1
        buckets.history.pending.update(dict.fromkeys(found.history))
        if found.is_last:
            self.done = True
            if self._hash is not None and self._hash.result is not None:
                self.hash = HashKv(self._hash.result, self._hash.previous, self.revision)
            store.compaction_done(self)
