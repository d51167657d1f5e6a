"""Checks that every call passes before any work is done for it."""

from __future__ import annotations

from corum import errors
from corum.server.auth.authenticator import NotCaughtUp
from corum.server.callers import HAS_LEADER, Meta
from corum.server.state import NodeState
from corum.server.upkeep.space import Alarms, Space
from corum.server.writes.proposals import APPLY_GAP_MAX


class Admission:
    """Refuses calls that this member cannot serve now."""

    def __init__(self, state: NodeState, alarms: Alarms, space: Space) -> None:
        self._state = state
        self._alarms = alarms
        self._space = space
        self._writable = False
        self._free_bytes = 0
        """Bytes left of the quota at the beginning of this turn."""

    def begin_turn(self) -> None:
        """Compute the conditions that apply to all calls of this turn."""
        state = self._state
        self._writable = not (
            state.stopping or state.log_full or state.backend_full or self._alarms.corrupt
        ) and (state.published and state.committed - state.applied_index <= APPLY_GAP_MAX)
        self._free_bytes = self._space.free_bytes()

    def check_open(self, meta: Meta | None) -> None:
        """A call that needs a running member. Raises STOPPED, and NO_LEADER if the client demands a
        leader."""
        if self._state.stopping:
            raise errors.STOPPED()
        if meta is not None and meta[HAS_LEADER] == "true" and not self._state.leader:
            raise errors.NO_LEADER()

    def check_writable(self, meta: Meta | None) -> None:
        """A call that will be proposed. Raises as `check_open`, CORRUPT, NO_SPACE,
        TOO_MANY_REQUESTS, NotCaughtUp."""
        self.check_open(meta)
        state = self._state
        if self._alarms.corrupt:
            raise errors.CORRUPT()
        if state.log_full or state.backend_full:
            raise errors.NO_SPACE()
        if state.committed - state.applied_index > APPLY_GAP_MAX:
            raise errors.TOO_MANY_REQUESTS()
        self.check_caught_up()

    def check_caught_up(self) -> None:
        """Requests about the whole cluster need up-to-date rights. Raises NotCaughtUp."""
        if not self._state.published:
            raise NotCaughtUp()

    def check_growth(self, meta: Meta, cost_bytes: int) -> None:
        """`check_writable` and `Space.admit`, quick while there is no reason to refuse."""
        if not self._writable or meta[HAS_LEADER] is not None:
            self.check_writable(meta)
        if cost_bytes > self._free_bytes:
            self._space.admit(cost_bytes)
