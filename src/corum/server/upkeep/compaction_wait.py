"""Lets a follower that catches up wait for its compactions.

It can apply hours of history in seconds, and so exceed a quota that the cluster never reached. It
therefore stops applying entries while it outruns its compactions. A follower that keeps up never
does: the leader gets the same writes, and all followers would wait.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from corum.common.values import NS_PER_S
from corum.mvcc.compaction import Compaction
from corum.server.core.context import NodeContext
from corum.server.core.space import Space
from corum.server.core.stores import Stores
from corum.server.drive import UNAPPLIED_BYTES_MAX
from corum.server.writes.backend_commits import Commits

ROOM_PARTS_MIN: Final = 5
"""A full store counts as having this fraction of its quota left, so a few writes delay nothing."""
FULL_WAIT_NS: Final = NS_PER_S
"""A follower without room for more entries waits only for this first part of a compaction."""


class CompactionWait:
    """Sets `NodeState.awaits_compaction`."""

    def __init__(
        self,
        context: NodeContext,
        stores: Stores,
        space: Space,
        commits: Commits,
        is_freeing_space: Callable[[], bool],
    ) -> None:
        self._state = context.state
        self._raft = context.raft
        self._logger = context.ports.logger
        self._store = stores.kv
        self._space = space
        self._commits = commits
        self._is_freeing_space = is_freeing_space
        self._running: Compaction | None = None
        self._began_ns = 0
        self._began_bytes = 0
        """The data's size when that compaction began, or when this member was last caught up."""
        self._waited_at: tuple[int, int] | None = None
        """The applied and the committed index at the last wait, until the member has caught up."""

    def update(self) -> None:
        """Begin or end the wait. Call it in each turn of a compaction, and after its end."""
        running, state = self._store.compaction, self._state
        if running is not None and running is not self._running:
            self._began_ns = state.now_ns
        if running is not None and (running is not self._running or state.is_caught_up):
            self._began_bytes = self._commits.data_bytes()
        self._running = running
        if state.awaits_compaction:
            state.awaits_compaction = self._may_wait()
        elif state.is_caught_up:
            self._waited_at = None
        elif running and self._is_outrun(running) and self._has_gained() and self._may_wait():
            state.awaits_compaction = True
            self._logger("info", "applying no entries until the compactions have ended")
            self._waited_at = state.applied_index, state.known_committed

    def _may_wait(self) -> bool:
        """Whether waiting frees space, and delays the cluster only briefly.

        At the limit this member drops new entries, and it cannot know whether a quorum needs it.
        """
        state = self._state
        if state.is_leader or state.votes_alone or not self._is_freeing_space():
            return False
        if self._raft.must_apply_to_campaign:
            return False  # it may be the only member that can be elected
        has_room = 4 * state.unapplied_bytes < 3 * UNAPPLIED_BYTES_MAX
        return has_room or state.now_ns < self._began_ns + FULL_WAIT_NS

    def _is_outrun(self, running: Compaction) -> bool:
        """Whether a newer compaction waits, and writes have taken a quarter of the quota that was
        left. The file grows by twice that before it reuses pages."""
        quota_bytes = self._space.quota_bytes
        if running.revision == self._store.compacted or not quota_bytes:
            return False
        room_bytes = max(quota_bytes - self._began_bytes, quota_bytes // ROOM_PARTS_MIN)
        return 4 * (self._commits.data_bytes() - self._began_bytes) > room_bytes

    def _has_gained(self) -> bool:
        """Whether this member has applied twice the entries that the cluster has committed since
        its last wait began. Waiting sooner could keep it behind for ever."""
        if self._waited_at is None:
            return True
        (applied, committed), state = self._waited_at, self._state
        return state.applied_index - applied >= 2 * (state.known_committed - committed)
