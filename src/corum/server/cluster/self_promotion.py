"""Promotes this learner to a voter as soon as it has caught up (--auto-promote)."""

from __future__ import annotations

from typing import Final

from corum import errors
from corum.common.values import NS_PER_S
from corum.server.cluster.reconfiguration import Reconfiguration
from corum.server.core.context import NodeContext
from corum.server.core.linearizable import Reads

PAUSE_NS: Final = 2 * NS_PER_S
"""The delay between two promotion attempts."""


class SelfPromotion:
    """Confirms a read, which proves that this learner has caught up, and proposes its promotion.

    A promotion that would cost the quorum is refused and tried again.
    """

    def __init__(
        self, context: NodeContext, reads: Reads, reconfiguration: Reconfiguration
    ) -> None:
        self._state = context.state
        self._members = context.members
        self._reads = reads
        self._reconfiguration = reconfiguration
        self._logger = context.ports.logger
        self._enabled = context.config.promotes_itself
        self._asking = False
        self._next_ns = 0
        self._refusal = ""

    def tick(self, now_ns: int) -> None:
        """Begin an attempt if one is due."""
        if not self._enabled or self._asking or now_ns < self._next_ns:
            return
        state, members = self._state, self._members
        if members.me is None or not members.is_learner or not state.leader or state.stopping:
            return
        self._next_ns = now_ns + PAUSE_NS
        self._asking = True
        try:
            self._reads.confirm(self._caught_up, self._ended)
        except errors.TOO_MANY_REQUESTS as error:
            self._ended(error)

    def _caught_up(self) -> None:
        self._reconfiguration.promote(self._members.local, self._ended)

    def _ended(self, error: BaseException | None) -> None:
        self._asking = False
        refusal = str(error or "")
        if error is None:
            self._logger("info", "this learner has caught up and votes from here on")
        elif refusal != self._refusal:
            text = "this learner is not promoted yet; trying again"
            self._logger("info", text, reason=refusal)
        self._refusal = refusal
