"""Makes a damaged file of the log needless, so that a member that has stayed can start again.

A start reads the log from the segment of the newest snapshot on. So the member begins a new
segment, and takes a snapshot once it has applied an entry of it. It does both anyway, only later.
"""

from __future__ import annotations

from typing import Final

from corum.common.values import NS_PER_S
from corum.pb import rpc
from corum.server.core import operations as op
from corum.server.core.context import NodeContext
from corum.server.core.proposals import Proposals
from corum.server.upkeep.damage import Damage
from corum.server.upkeep.log_snapshots import Snapshotting
from corum.wal import WalCorrupt

PROPOSE_PAUSE_NS: Final = 10 * NS_PER_S


class LogRenewal:
    def __init__(
        self, context: NodeContext, damage: Damage, snapshotting: Snapshotting, proposals: Proposals
    ) -> None:
        self._leave_segment = context.config.leave_segment
        self._state = context.state
        self._damage = damage
        self._snapshotting = snapshotting
        self._proposals = proposals
        self._index = 0
        """The damaged file is needless with a snapshot at this index; 0 until that is known."""
        self._propose_ns = 0

    def tick(self, now_ns: int) -> None:
        error, snapshotting = self._damage.in_log, self._snapshotting
        if not isinstance(error, WalCorrupt) or not self._damage.stays:
            self._index = 0
        elif not self._index:
            if first := self._leave_segment(error.path):
                self._index = max(first, snapshotting.newest_index + 1)
                snapshotting.request(self._index)
        elif snapshotting.newest_index >= self._index:
            self._damage.in_log, self._index = None, 0
        elif self._state.applied_index < self._index and now_ns >= self._propose_ns:
            self._propose_ns = now_ns + PROPOSE_PAUSE_NS
            request = rpc.AlarmRequest(action=rpc.AlarmRequest.GET)  # it changes nothing
            self._proposals.add_own(op.ALARM, request.SerializeToString(), request)
