"""The interface that `Peers` offers to the other parts of the peer port."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from corum.peer.links import Hub, Peer
from corum.peer.rules import Headers
from corum.server.cluster.peering import LinkStatistics
from corum.server.node import Node


class Port(Hub, Protocol):
    """`Peers` documents the methods."""

    node: Node

    @property
    def peers(self) -> list[Peer]: ...
    def get(self, member: int) -> Peer | None: ...
    def statistics(self) -> dict[int, LinkStatistics]: ...
    def post(
        self,
        member: int,
        path: str,
        headers: Headers,
        body: bytes,
        timeout_ms: int,
        done: Callable[[int, bytes], None],
        *,
        verb: str = ...,
    ) -> None: ...
    def reply(self, call: int, status: int, text: str = ..., kind: str = ...) -> None: ...
    def note(self, text: str, member: int, level: str = ..., **fields: object) -> None: ...
    def not_read(self, address: str) -> None: ...
