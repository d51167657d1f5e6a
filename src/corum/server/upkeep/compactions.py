"""Starts automatic compactions, runs their slices, and answers the callers that wait for them."""

from __future__ import annotations

from typing import Any, Final

from corum import errors
from corum.common.values import NS_PER_MS, NS_PER_S
from corum.mvcc.compaction import Compaction
from corum.pb import rpc
from corum.server.core.context import NodeContext
from corum.server.core.operations import COMPACTION
from corum.server.core.proposals import Proposals
from corum.server.core.stores import Stores
from corum.server.writes.backend_commits import Commits
from corum.server.writes.compaction_hashes import CompactionHashes

SUSPENDED: Final = (
    "etcdserver: compacted, but this member frees no space while its data is damaged; defragment it"
)


class Compactions:
    """Deletes superseded revisions in slices while backend commits keep up (see
    `mvcc/compaction`)."""

    def __init__(
        self,
        context: NodeContext,
        stores: Stores,
        hashes: CompactionHashes,
        commits: Commits,
        proposals: Proposals,
    ) -> None:
        config = context.config
        self._state = context.state
        self._store = stores.kv
        self._watch = stores.watch
        self._delay_ns = config.thresholds.compaction_delay_ns
        self._delay_end_ns = 0
        self._backend = context.backend
        self._hashes = hashes
        self._hashes_before = 0
        """The number of hashes that had ended when the present run of compactions began."""
        self._commits = commits
        self._proposals = proposals
        self._out = context.out
        self._logger = context.ports.logger
        self._clock = context.ports
        self._metrics = context.ports.metrics.mvcc
        self._policy = config.auto_compaction() if config.auto_compaction else None
        self._tick_ns = config.tick_ns
        self._rows = config.compaction_rows
        self._pause_ns = config.compaction_pause_ns
        self._operations_max = config.batch_operations_max
        self._waiting: list[tuple[int, int, object]] = []
        """(revision, call, answer) of each caller that waits for a compaction to reach the disk."""
        self.next_ns = 0
        """When the next slice is due, if there is a compaction."""
        self._seen: Compaction | None = None
        self._began_ns = 0

    def tick(self, now_ns: int) -> None:
        """Start a compaction, if the policy asks for one and this member leads."""
        policy, store = self._policy, self._store
        if policy is None:
            return
        revision = policy.due(now_ns, store.revision, leads=self._state.is_leader)
        if revision > max(store.compacted, 0):
            self._logger("info", "starting auto compaction", revision=revision)
            request = rpc.CompactionRequest(revision=revision)
            self._proposals.add_own(COMPACTION, request.SerializeToString(), request)

    def step(self, now_ns: int) -> None:
        """Run the next slice if it is due. Called once per turn during a compaction."""
        if now_ns < self.next_ns:
            return
        if self._backend.pending_operations > self._operations_max:  # wait for the next commit
            self.next_ns = now_ns + max(self._pause_ns, NS_PER_MS)
            return
        compaction = self._store.compaction
        assert compaction is not None
        if compaction is not self._seen:
            if self._seen is None or self._seen.done:
                self._hashes_before = self._hashes.finished_total
            self._seen, self._began_ns = compaction, now_ns
        if self._backend.damage is not None:
            self._suspend(compaction, now_ns)
            return
        # The hash reads the rows that are to be deleted, so it finds damage before a commit does.
        is_hashing = self._hashes.is_running and self._hashes.finished_total == self._hashes_before
        if self._waits_for_watchers(now_ns) or is_hashing:
            self.next_ns = now_ns + max(self._pause_ns, NS_PER_MS)
            return
        removed = compaction.removed
        began_ns = self._clock.clock_ns()
        done = compaction.step(self._rows)
        paused_ms = (self._clock.clock_ns() - began_ns) / NS_PER_MS
        self._metrics.db_compaction_pause_duration_milliseconds.observe(paused_ms)
        self._metrics.db_compaction_keys_total.add(compaction.removed - removed)
        if done:
            self._delay_end_ns = 0
            revision = compaction.revision
            took_ms = (now_ns - self._began_ns) / NS_PER_MS
            self._metrics.db_compaction_total_duration_milliseconds.observe(took_ms)
            self._metrics.db_compaction_last.set(self._clock.unix_time_ns() / NS_PER_S)
            fields = {"compact-revision": revision}
            self._logger("info", "finished scheduled compaction", **fields)
            self._commits.when_durable(lambda: self.finished(revision))
        self.next_ns = now_ns + self._pause_ns

    def _suspend(self, compaction: Compaction, now_ns: int) -> None:
        """Delete nothing: a commit that changes a damaged page fails, and ends the member."""
        compaction.rewind()
        self.next_ns = now_ns + self._tick_ns
        waiting, self._waiting = self._waiting, []
        for _, call, _ in waiting:
            self._out.error(call, errors.EtcdError(errors.DATA_LOSS, SUSPENDED))

    def _waits_for_watchers(self, now_ns: int) -> bool:
        """Whether to delay the first slice for watchers that lag after a large write.

        They read their events from the store, whereas etcd queues them in memory. A compaction that
        replaces an unfinished one does not restart the delay, so the rows are eventually deleted.
        """
        store = self._store
        if store.retained == store.compacted:
            return False
        self._delay_end_ns = self._delay_end_ns or now_ns + self._delay_ns
        return now_ns < self._delay_end_ns and self._watch.needs_history(store.compacted)

    def answer(self, call: Any, result: Any) -> None:
        """Answer a physical compaction once its rows are deleted from the disk."""
        compaction = self._store.compaction
        if compaction is None or isinstance(result, BaseException):
            self._out.answer(call, result)
        else:
            self._waiting.append((compaction.revision, call, result))

    def finished(self, revision: int) -> None:
        """Notify the callers that wait for compactions up to `revision`."""
        waiting = self._waiting
        self._waiting = [one for one in waiting if one[0] > revision]
        for at, call, answer in waiting:
            if at <= revision:
                self._out.answer(call, answer)

    def restarted(self) -> None:
        """Answer the waiting callers after a snapshot replaced the store, unless it is still
        compacting."""
        store = self._store
        if store.compaction is None:
            self.finished(store.revision)
