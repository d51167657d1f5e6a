"""Heartbeats of a leader that is busy applying a long write."""

from __future__ import annotations

from collections.abc import Callable

from corum.raft import Message, RawNode
from corum.server.core.ports import Clock
from corum.server.core.state import NodeState


class Heartbeats:
    """Sends heartbeats during a long write, so that the followers do not start an election."""

    def __init__(
        self,
        state: NodeState,
        raft: RawNode,
        clock: Clock,
        send: Callable[[list[Message]], None],
        interval_ns: int,
    ) -> None:
        self._state = state
        self._raft = raft
        self._clock = clock
        self._send = send
        self._interval_ns = interval_ns
        self._next_ns = 0

    def keep_up(self) -> None:
        """Send heartbeats if they are due. Call this frequently during a long write.

        It also advances the turn's time, so that the write does not shorten the leases that are
        granted or renewed after it in this turn.
        """
        now_ns = self._state.now_ns = self._clock.clock_ns()
        if now_ns >= self._next_ns and self._state.is_leader:
            self._next_ns = now_ns + self._interval_ns
            messages = self._raft.heartbeats()
            if messages:
                self._send(messages)
