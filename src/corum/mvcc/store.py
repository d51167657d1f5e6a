"""The multi-version key-value store, which `server/writes/apply` writes to.

Owned by the loop. Large reads and hashes are returned as jobs, which a worker runs on a view.
Durable state is in the backend. After a crash the store opens at the last committed batch, and the
later entries are replayed from the log.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from typing import Final

from corum import errors
from corum.backend import Backend, Bucket, View, schema
from corum.backend.thresholds import DEFAULT, Thresholds
from corum.common.values import value
from corum.mvcc.buckets import Buckets
from corum.mvcc.changes import changes_of, changes_since
from corum.mvcc.compaction import Compaction
from corum.mvcc.counts import KeyCounts, OverBudget
from corum.mvcc.hashing import HashJob, HashKvJob
from corum.mvcc.holds import Holds
from corum.mvcc.index import INDEXED_KEY, LAYOUT, LAYOUT_KEY, LEASE
from corum.mvcc.reads import BUDGET_KEY_BYTES, KEY_COST_BYTES, ReadView, bounds, in_pieces
from corum.mvcc.revision import MAIN, Change, main_of, stored_key
from corum.mvcc.write import Write
from corum.pb.codec.key_values import key_of
from corum.pb.codec.requests import EVERYTHING, RangeOptions
from corum.pb.codec.results import RangeResult

VIEW_PENDING_MAX: Final = 20_000
"""Pending index rows above which a view requests a commit. Each view copies them (0.4 ms)."""


@value
class Page:
    """A range whose KeyValues are found, but not read yet; see `Backend.gather`."""

    stored: list[bytes]
    result: RangeResult  # without `kvs`
    estimated_bytes: int


class RangeJob:
    """A range too large for the loop. Call `run` in a worker, then `Store.finish` on the loop."""

    __slots__ = ("_reads", "_view", "counts", "end", "key", "next_key", "options", "result")

    def __init__(
        self, view: View, reads: ReadView, key: bytes, end: bytes, options: RangeOptions
    ) -> None:
        self._view = view
        self._reads = reads
        self.key: Final = key
        self.end: Final = end
        self.options: Final = options
        self.counts: Final = reads.counts
        self.result: RangeResult | None = None
        self.next_key: bytes | None = None
        """The start of the next page, if there is one."""

    def run(self) -> RangeResult:
        """Read the range and close the view. Runs in a worker thread."""
        try:
            self.result = self._reads.range(self.key, self.end, self.options)
            self.next_key = _next_key(self.options, self.result)
        finally:
            self._view.close()
        return self.result

    def stream(self) -> Generator[list[bytes], None, None]:
        """Like `run`, but yields the KeyValues in pieces. Runs in a worker.

        Sets `result` at the end. For a range that was streamed as it was read, `result.kvs` is
        empty.
        """
        options = self.options
        if not options.plain or options.count_only or (options.keys_only and options.limit > 0):
            kvs = self.run().kvs
            yield from in_pieces(kvs)
            return
        try:
            count, next_key = yield from self._reads.chunks(self.key, self.end, options)
            self.next_key = next_key
            self.result = RangeResult([], count, next_key is not None, self._reads.revision)
        finally:
            self._view.close()


class Store:
    """The multi-version key-value store of one member.

    The time to open a store does not depend on its size. A backend imported from Go etcd has no
    index: call `rebuild.rebuild_index` first.
    """

    def __init__(self, backend: Backend, thresholds: Thresholds = DEFAULT) -> None:
        self.backend: Final = backend
        self.thresholds: Final = thresholds
        self.holds: Final = Holds()
        self.open()

    def open(self) -> None:
        """Load the state from the backend; call it again after the content was replaced."""
        backend = self.backend
        assert backend.pending_operations == 0, "a store opens on what is committed"
        self.buckets = Buckets(backend, self.thresholds)
        self.compaction: Compaction | None = None
        """The compaction whose deletions are not finished; the driver runs its slices."""
        self._next_compaction: Compaction | None = None
        buckets = self.buckets
        dead = buckets.dead.entries()
        live = buckets.current.entries() - dead
        self.reads = ReadView(backend.bucket, buckets.counts, live, dead, self.thresholds)
        self._restore()

    # ---- revisions

    @property
    def revision(self) -> int:
        """Main revision of the newest write; 1 in an empty store."""
        return self.reads.revision

    @property
    def compacted(self) -> int:
        """Reads below this revision are refused; -1 before the first compaction (as etcd)."""
        return self.reads.compacted

    @property
    def retained(self) -> int:
        """The oldest revision whose rows are all still stored; at most `compacted`."""
        return self.reads.retained

    @property
    def keys_total(self) -> int:
        """The current number of live keys."""
        return self.reads.live

    def _restore(self) -> None:
        buckets = self.buckets
        last = buckets.key.last()
        layout = self.backend.get(schema.INDEX_META, LAYOUT_KEY)
        assert layout == LAYOUT or last is None, "keys without an index: rebuild_index first"
        if layout is None:
            self.backend.put(schema.INDEX_META, LAYOUT_KEY, LAYOUT)
            self.backend.flush_own()  # the layout must be stored before the first keys
        finished = _revision_in(buckets.meta, schema.FINISHED_COMPACT)
        scheduled = _revision_in(buckets.meta, schema.SCHEDULED_COMPACT)
        # Compaction may have removed the newest revisions, if they were tombstones.
        newest = 0 if last is None else main_of(last[0])
        self.reads.revision = max(1, newest, finished, scheduled)
        self.reads.compacted = self.reads.retained = max(finished, scheduled)
        self._index_missing()
        if scheduled > finished:
            self.compaction = Compaction(self, scheduled)
        self.backend.defer_own = True  # after a crash, `_index_missing` rebuilds the lost rows

    def _index_missing(self) -> None:
        """Index the revisions that were committed before their index rows were."""
        buckets, reads = self.buckets, self.reads
        indexed = schema.from_u64(buckets.index_meta.get(INDEXED_KEY))
        for rows in buckets.key.scan(stored_key(indexed + 1, 0)):
            for stored, kv in rows:
                live, dead = buckets.add_revision(stored, kv)
                reads.live += live
                reads.dead += dead
            buckets.index_meta.pending[INDEXED_KEY] = MAIN.pack(main_of(rows[-1][0]))

    # ---- reads

    def get(self, key: bytes) -> bytes | None:
        """Return the current encoded KeyValue of `key`, or None."""
        return self.reads.get(key)

    def range(
        self, key: bytes, end: bytes = b"", options: RangeOptions = EVERYTHING
    ) -> RangeResult:
        """Read `key` or [key, end), without a budget. An `end` of b"\\0" is unbounded.

        Raises COMPACTED, FUTURE_REV.
        """
        return self.reads.range(key, end, options)

    def try_range(self, key: bytes, end: bytes, options: RangeOptions, budget: int) -> RangeResult:
        """Like `range`, but raises OverBudget rather than look at more than about `budget` keys."""
        if not end:
            return self.reads.range(key, end, options)
        result = self.reads.range(key, end, options, budget=budget)
        self._remember(key, end, options, result, _next_key(options, result))
        return result

    def try_page(
        self, key: bytes, end: bytes, options: RangeOptions, budget: int
    ) -> RangeResult | Page:
        """Like `try_range`, but leave the KeyValues unread if a worker should copy them."""
        if not end or not options.is_verbatim:
            return self.try_range(key, end, options, budget)
        stored, result = self.reads.locate(key, end, options, budget)
        count, bytes_min = len(stored), self.thresholds.gather_bytes_min
        if count * BUDGET_KEY_BYTES > bytes_min:  # a few keys are not worth a sample
            # The last KeyValue is a sample of the size, and tells where the next page starts.
            (last,) = self.reads.fetch(stored[-1:])
            if count * len(last) > budget * BUDGET_KEY_BYTES:
                raise OverBudget
            if count * (len(last) + KEY_COST_BYTES) >= bytes_min:
                next_key = key_of(last) + b"\0" if result.more else None
                self._remember(key, end, options, result, next_key)
                return Page(stored, result, count * len(last))
        result.kvs.extend(self.reads.fetch(stored, budget))
        self._remember(key, end, options, result, _next_key(options, result))
        return result

    def range_job(self, key: bytes, end: bytes, options: RangeOptions = EVERYTHING) -> RangeJob:
        """Prepare a range for a worker."""
        counting = options.count_only or options.limit > 0 or not options.plain
        view, reads = self.lend(counting=counting)
        reads.pages = self.reads.pages.copy()
        return RangeJob(view, reads, key, end, options)

    def lend(self, *, counting: bool = True) -> tuple[View, ReadView]:
        """Return a view and a reader for a worker, which must close the view.

        With `counting`, pass the reader's counts to `buckets.counts.merge_worker_copy` afterwards.
        """
        if self.backend.own_pending > VIEW_PENDING_MAX:
            self.backend.flush_own()
        view = self.backend.view()
        return view, self._reads_of(view, self.buckets.counts.lend() if counting else None)

    def finish(self, job: RangeJob) -> RangeResult | None:
        """Return a job's result, or None if it failed or was abandoned. Call it once per job."""
        result = job.result
        self.buckets.counts.merge_worker_copy(job.counts, failed=result is None)
        if result is not None:
            self._remember(job.key, job.end, job.options, result, job.next_key)
        return result

    def _remember(
        self,
        key: bytes,
        end: bytes,
        options: RangeOptions,
        result: RangeResult,
        next_key: bytes | None,
    ) -> None:
        """Remember this range's count for later pages at the same revision."""
        start, stop = bounds(key, end)
        pages = self.reads.pages
        if 0 < options.revision < result.revision and (options.limit > 0 or options.count_only):
            pages.remember(options.revision, start, stop, result.count)
        if next_key is not None:
            revision = options.revision if options.revision > 0 else result.revision
            pages.remember(revision, next_key, stop, result.count - options.limit)

    def kv_at(self, key: bytes, revision: int) -> bytes | None:
        """Return the encoded KeyValue of `key` at `revision`, or None if absent or compacted."""
        return self.reads.kv_at(key, revision)

    def changes_since(self, revision: int, limit: int) -> list[Change]:
        """See `changes.changes_since`."""
        return changes_since(self.reads.key, revision, limit, self.thresholds.long_revision_changes)

    def changes_of(self, revision: int, position: bytes, limit: int) -> tuple[list[Change], bytes]:
        """See `changes.changes_of`."""
        return changes_of(self.reads.key, revision, position, limit)

    def leased_keys(self) -> Iterator[tuple[int, bytes]]:
        """Yield (lease, key) for every live key with a lease, to rebuild the lessor at start."""
        for rows in self.buckets.leased.scan():
            for _, row in rows:
                yield LEASE.unpack_from(row)[0], row[LEASE.size :]

    # ---- writes and compaction

    def begin(self, *, listed: bool = True) -> Write:
        """Begin a write transaction. If `listed` is true, its `end` returns the changes."""
        return Write(self.backend, self.reads, self.buckets, listed)

    def compact(self, revision: int, *, retains: bool = False) -> Compaction:
        """Refuse reads below `revision` from now on. Each `step` deletes superseded rows.

        An unfinished compaction goes on first, and only the newest one follows it. With `retains`,
        watchers can read the history until the first step. Raises COMPACTED, FUTURE_REV.
        """
        if revision <= self.compacted:
            raise errors.COMPACTED()
        if revision > self.revision:
            raise errors.FUTURE_REV()
        compaction = Compaction(self, revision, previous=self.compacted)
        self.reads.compacted = revision
        if not (retains or self.holds.any_before(revision)):
            self.reads.retained = revision
        self.buckets.meta.put(schema.SCHEDULED_COMPACT, stored_key(revision, 0))
        if self.compaction is None:
            self.compaction = compaction
        else:
            self._next_compaction = compaction
        return compaction

    def compaction_done(self, compaction: Compaction) -> None:
        """Record the end of a compaction; called by its last step."""
        assert compaction is self.compaction, "not the running compaction"
        self.buckets.meta.put(schema.FINISHED_COMPACT, stored_key(compaction.revision, 0))
        self.compaction, self._next_compaction = self._next_compaction, None

    # ---- hashes

    def hash_kv(self, revision: int = 0) -> HashKvJob:
        """Prepare a HashKV job up to `revision` (0: current). Raises COMPACTED, FUTURE_REV."""
        self.reads.check_revision(revision)
        view = self.backend.view()
        return HashKvJob(view, self._reads_of(view), revision or self.revision)

    def hash(self) -> HashJob:
        """Prepare a job that hashes the whole backend in a worker."""
        return HashJob(self.backend.view())

    def _reads_of(self, view: View, counts: KeyCounts | None = None) -> ReadView:
        """Create a worker's reader for `view`, which must have just been opened."""
        counts = KeyCounts(self.thresholds) if counts is None else counts
        live, dead = self.reads.live, self.reads.dead
        reads = ReadView(view.bucket, counts, live, dead, self.thresholds)
        reads.revision = self.revision
        reads.compacted = reads.retained = self.compacted
        return reads


def _next_key(options: RangeOptions, result: RangeResult) -> bytes | None:
    """Return the next page's start key, or None for a last, sorted or filtered page."""
    return key_of(result.kvs[-1]) + b"\0" if result.more and options.plain else None


def _revision_in(meta: Bucket, key: bytes) -> int:
    stored = meta.get(key)
    return -1 if stored is None else main_of(stored)
