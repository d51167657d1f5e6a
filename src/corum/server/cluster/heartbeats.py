"""Heartbeats of a member that is busy applying a long write."""

from __future__ import annotations

from corum.server.core.context import NodeContext


class Heartbeats:
    """Sends heartbeats, or a follower's answers to them, during a long write.

    Otherwise followers would start an election, or a leader that finishes first would step down.
    """

    def __init__(self, context: NodeContext) -> None:
        self._state = context.state
        self._raft = context.raft
        self._clock = context.ports
        self._send = context.ports.send
        self._interval_ns = context.config.tick_ns
        self._next_ns = 0

    def keep_up(self) -> None:
        """Send heartbeats if they are due. Call this frequently during a long write.

        It also advances the turn's time, so that the write does not shorten the leases that are
        granted or renewed after it in this turn.
        """
        now_ns = self._state.now_ns = self._clock.clock_ns()
        if now_ns >= self._next_ns:
            self._next_ns = now_ns + self._interval_ns
            messages = self._raft.heartbeats()
            if messages:
                self._send(messages)
