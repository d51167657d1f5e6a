"""Decides how many requests to the leader's peer port may be under way.

Each needs a connection of its own, and a few serve any burst if the leader answers quickly. More
are needed on a long link, or while the leader holds some requests. But if requests are slow because
either member is overloaded, more connections and their TLS handshakes make all of them time out.
So the limit grows only after a trivial request has shown that the leader answers in time.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import Final

from corum.common.values import NS_PER_MS
from corum.server.core.peering import Network
from corum.server.core.state import NodeState

CONNECTIONS_USUAL: Final = 128
CONNECTIONS_MAX: Final = 8_192
SLOW_NS: Final = 50 * NS_PER_MS
PROBE_MAX_NS: Final = 750 * NS_PER_MS
"""A slower probe means overload, since no usable link has such a round trip."""
PROBE_TIMEOUT_MS: Final = 5_000
SHARE_OF_DESCRIPTORS: Final = 8
"""The limit stays below this fraction of the descriptors: the log needs some, and the leader, whose
own limit is probably the same, has several followers."""


class LeaderConnections:
    """Keeps `allowed`, the limit for one kind of request."""

    def __init__(self, state: NodeState, network: Network, descriptors_max: int) -> None:
        """`descriptors_max` is 0 if there is no limit."""
        self._state = state
        self._network = network
        share = descriptors_max // SHARE_OF_DESCRIPTORS if descriptors_max else CONNECTIONS_MAX
        self._most = max(CONNECTIONS_USUAL, min(share, CONNECTIONS_MAX))
        self._is_probing = False
        self.allowed: int = CONNECTIONS_USUAL

    def tick(self, sent_ns: Iterable[int], *, has_queue: bool) -> None:
        """Adjust the limit, given when the unanswered requests were sent."""
        now_ns, leader = self._state.now_ns, self._state.leader
        slow = len([at_ns for at_ns in sent_ns if at_ns + SLOW_NS <= now_ns])
        wanted = min(CONNECTIONS_USUAL + 2 * slow, 2 * self.allowed, self._most)
        if wanted <= self.allowed:
            self.allowed = wanted
        elif has_queue and leader and not self._is_probing:
            self._is_probing = True
            done = partial(self._probed, now_ns, wanted)
            self._network.peers.post(
                leader, "/version", [], b"", PROBE_TIMEOUT_MS, done, verb="GET"
            )

    def _probed(self, sent_ns: int, wanted: int, status: int, body: bytes) -> None:
        self._is_probing = False
        if status and self._state.now_ns - sent_ns <= PROBE_MAX_NS:
            self.allowed = wanted
