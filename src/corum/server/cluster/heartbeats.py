"""Heartbeats of a leader that is busy applying a long write."""

from __future__ import annotations

from typing import Protocol

from corum.raft import Message, RawNode
from corum.server.state import NodeState


class World(Protocol):
    """Time and the other members."""

    def clock_ns(self) -> int: ...
    def send(self, messages: list[Message]) -> None: ...


class Heartbeats:
    """Sends heartbeats during a long write, so that the followers do not start an election."""

    def __init__(self, state: NodeState, raft: RawNode, world: World, interval_ns: int) -> None:
        self._state = state
        self._raft = raft
        self._world = world
        self._interval_ns = interval_ns
        self._next_ns = 0

    def keep_up(self) -> None:
        """Called often in the middle of a long write."""
        now_ns = self._world.clock_ns()
        if now_ns >= self._next_ns and self._state.is_leader:
            self._next_ns = now_ns + self._interval_ns
            messages = self._raft.heartbeats()
            if messages:
                self._world.send(messages)
