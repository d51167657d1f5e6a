"""Speeds up the first election after a start."""

from __future__ import annotations

from corum.server.core.context import NodeContext


class FirstElection:
    """Shortens the first election timeout once two other members (or the only one) are reachable,
    as etcd does: a leader would have made contact by then."""

    def __init__(self, context: NodeContext) -> None:
        self._state = context.state
        self._raft = context.raft
        self._members = context.members
        self._network = context.ports
        self._election_ticks = context.config.election_ticks
        self._may_skip = context.config.hurries

    def tick(self, now_ns: int) -> None:
        """Fast-forward the election timer once enough members are reachable."""
        if not self._may_skip:
            return
        others = [one for one in self._members.by_id if one != self._members.local]
        active = sum(self._network.peers.active_since(one) > 0 for one in others)
        if self._state.leader:
            self._may_skip = False
        elif others and active >= min(2, len(others)):
            self._may_skip = False
            for _ in range(self._election_ticks - 2):
                self._raft.tick()
