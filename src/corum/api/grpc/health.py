"""The standard services around etcd's own: health checking and reflection."""

from __future__ import annotations

from typing import Any, Final

from corum import errors
from corum.api.grpc import reflection
from corum.api.grpc.calls import OnMessage, Service, decoded
from corum.pb import health
from corum.server.callers import Meta
from corum.server.node import Node

SERVING: Final = bytes((8, health.HealthCheckResponse.SERVING))
"""A HealthCheckResponse, on the wire."""
SERVICE_UNKNOWN: Final = bytes((8, health.HealthCheckResponse.SERVICE_UNKNOWN))


class HealthService(Service):
    """`grpc.health.v1.Health`. As in etcd, only the whole server ("") has a status."""

    PATH = "/grpc.health.v1.Health/"

    def unary(self) -> dict[str, OnMessage]:
        """Handlers by method name."""
        return {"Check": self.check, "Watch": self.watch, "List": self.list}

    def check(self, call: int, message: bytes, meta: Meta) -> None:
        """SERVING, or NotFound for a service that is not known here."""
        request = decoded(health.HealthCheckRequest, message)
        if request.service:
            raise errors.EtcdError(errors.NOT_FOUND, "unknown service")
        self.node.out.replies.append((call, SERVING))

    def watch(self, call: int, message: bytes, meta: Meta) -> None:
        """The status now; the stream stays open, also for an unknown service, which might come."""
        request = decoded(health.HealthCheckRequest, message)
        self.node.out.messages.append((call, SERVICE_UNKNOWN if request.service else SERVING))

    def list(self, call: int, message: bytes, meta: Meta) -> None:
        """The status of everything that has one."""
        decoded(health.HealthListRequest, message)
        serving = health.HealthCheckResponse.FromString(SERVING)
        answer = health.HealthListResponse(statuses={"": serving})
        self.node.out.replies.append((call, answer.SerializeToString()))


class ReflectionService(Service):
    """gRPC reflection for tools like grpcurl (Go etcd has none)."""

    def __init__(self, node: Node, version: str) -> None:
        super().__init__(node)
        self.path = f"/grpc.reflection.{version}.ServerReflection/"

    def streams(self) -> dict[str, Any]:
        """(open, message, end) by method name."""
        return {"ServerReflectionInfo": (self.opened, self.asked, self.node.out.finish)}

    def opened(self, call: int, meta: Meta) -> None:
        """A stream began."""

    def asked(self, call: int, message: bytes, meta: Meta) -> None:
        """One question."""
        self.node.out.messages.append((call, reflection.answer(message)))
