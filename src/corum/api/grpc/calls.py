"""The base of all services: the node, and decoding with gRPC's error for invalid messages."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, ClassVar, TypeVar

from google.protobuf.message import DecodeError
from mypy_extensions import mypyc_attr

from corum import errors
from corum.server.callers import Meta
from corum.server.node import Node

M = TypeVar("M")
OnMessage = Callable[[int, bytes, Meta], None]


@mypyc_attr(allow_interpreted_subclasses=True)
class Service:
    """A gRPC service: `PATH` + method name -> handler."""

    PATH: ClassVar[str] = ""

    def __init__(self, node: Node) -> None:
        self.path = self.PATH
        self.node = node

    def unary(self) -> dict[str, OnMessage]:
        """`handler(call, message, meta)` of unary and server-streaming methods, by name."""
        return {}

    def streams(self) -> dict[str, Any]:
        """`(opened, message, half_closed)` of client-streaming and bidirectional methods, by
        name."""
        return {}


def decoded(kind: type[M], message: bytes) -> M:
    """`message` as a `kind`; raises Internal with grpc-go's words when it is none."""
    try:
        return kind.FromString(message)  # type: ignore[attr-defined]
    except DecodeError as error:
        raise errors.EtcdError(
            errors.INTERNAL, f"grpc: error unmarshalling request: {error}"
        ) from None
