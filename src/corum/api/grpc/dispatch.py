"""The gRPC methods of a member: which handler takes a call, and how it ends when the handler fails.

Handlers raise EtcdError to end a call. Any other exception is a bug, answered as Internal, so that
one request cannot stop a member.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from google.protobuf.message import DecodeError

from corum import _transport, errors
from corum.api.grpc.bounds import CHEAP, LIGHT_BYTES
from corum.api.grpc.calls import Service
from corum.api.grpc.methods import METHODS
from corum.pb import rpc
from corum.server.auth.authenticator import EarlyToken
from corum.server.callers import CLIENT_VERSION, HAS_LEADER, Meta
from corum.server.node import Node
from corum.telemetry.metrics import Metrics
from corum.values import TransportEvent

if TYPE_CHECKING:
    from corum.api.audit import Audit

Handler = Callable[[TransportEvent], None]

VERSION: Final = re.compile(r"[0-9]{1,4}(\.[0-9]{1,4}){1,2}")
VERSIONS_MAX: Final = 50
AUTHENTICATE: Final = "/etcdserverpb.Auth/Authenticate"
LEARNER_RANGE: Final = "/etcdserverpb.KV/Range"
"""A learner serves it from its own state only."""
LEARNER_OTHERS: Final = ("/etcdserverpb.Maintenance/Status", "/etcdserverpb.Maintenance/Snapshot")
"""Other methods that a learner serves (as etcd)."""


class Calls:
    """Unary calls, and streams while they are open."""

    def __init__(
        self,
        node: Node,
        services: Iterable[Service],
        metrics: Metrics,
        audit: Audit | None = None,
    ) -> None:
        """Methods that no service here offers are answered Unimplemented."""
        self.node = node
        self.audit = audit
        self.index = {path: n for n, (path, _) in enumerate(METHODS)}
        self._unary: list[Any] = [_unimplemented(path) for path, _ in METHODS]
        self._streams: list[Any] = [(one, None, None, None) for one in self._unary]
        self._open: dict[int, tuple[int, Any]] = {}
        for service in services:
            self._register(service)
        self.grpc = metrics.serve_grpc(METHODS)
        authenticate = self.index[AUTHENTICATE]
        node.auth.refuse_login = lambda call, error: self.refuse(authenticate, call, error)
        self.versions: dict[str | None, int] = {None: 0}
        """Unary calls by the version that the client names; None: no version, or one too many."""

    def _register(self, service: Service) -> None:
        for name, handler in service.unary().items():
            path = service.path + name
            taken = handler if path in CHEAP else self._weighed(handler)
            self._unary[self.index[path]] = self.audit.noting(path, taken) if self.audit else taken
        for name, handlers in service.streams().items():
            path, (opened, message, end) = service.path + name, handlers
            if self.audit:
                message = self.audit.noting(path, message)
            self._streams[self.index[path]] = (
                *(opened, message, end),
                getattr(service, "closed", None),
            )

    def _weighed(self, handler: Callable[..., None]) -> Callable[..., None]:
        """Wrap the handler so that long messages are decoded only after authentication."""

        def handle(call: int, message: bytes, meta: Meta) -> None:
            if len(message) > LIGHT_BYTES:
                self.node.auth.authorizer.any_user(meta)
            handler(call, message, meta)

        return handle

    def dispatch(self, events: list[TransportEvent], others: Mapping[int, Handler]) -> None:
        """Take unary calls, and give every other event to the handler of its kind, in order."""
        if not self.node.state.leader or self.node.members.is_learner:
            events = self._admitted(events)
        unary_kind, unary, started = _transport.UNARY, self._unary, self.grpc.started
        versions = self.versions
        for event in events:
            if event[0] == unary_kind:
                _, call, method, message, meta = event
                started[method] += 1
                try:
                    versions[meta[CLIENT_VERSION]] += 1
                except KeyError:
                    versions[self._version_of(meta[CLIENT_VERSION])] += 1
                try:
                    unary[method](call, message, meta)
                except EarlyToken as early:
                    self._wait(early, method, call, partial(self.dispatch, [event], {}))
                except errors.EtcdError as error:
                    self.refuse(method, call, error)
                except Exception as error:
                    self._bug(method, call, error)
            else:
                others[event[0]](event)

    def _version_of(self, named: str) -> str | None:
        """The name to count a new version under: clients may invent any number of them."""
        if len(self.versions) > VERSIONS_MAX or not VERSION.fullmatch(named):
            return None
        self.versions[named] = 0
        return named

    def _admitted(self, events: list[TransportEvent]) -> list[TransportEvent]:
        """Filter out the calls that a learner or a member without a leader refuses."""
        kept: list[TransportEvent] = []
        for event in events:
            if event[0] == _transport.UNARY:
                _, call, method, message, meta = event
                error = self._refusal(method, message, meta)
                if error is not None:
                    self.grpc.started[method] += 1
                    self.refuse(method, call, error)
                    continue
            kept.append(event)
        return kept

    def _refusal(self, method: int, message: bytes, meta: Meta) -> errors.EtcdError | None:
        """Checks for every call, whatever it wants; `message` is empty for a stream."""
        node = self.node
        if node.members.is_learner and not _learner_serves(METHODS[method][0], message):
            return errors.NOT_SUPPORTED_FOR_LEARNER()
        if not node.state.leader and meta[HAS_LEADER] == "true":
            return errors.NO_LEADER()
        return None

    def no_leader(self) -> None:
        """End the streams that require a leader, after a long time without one (as etcd does)."""
        for call, (method, meta) in list(self._open.items()):
            if meta[HAS_LEADER] == "true":
                self._forget(call)
                self.refuse(method, call, errors.NO_LEADER())
        for long in list(self.node.streams.long_calls.values()):
            long.leaderless()

    def end_streams(self) -> None:
        """End all streams because the member stops. Clients continue at another member."""
        for call, (method, _) in list(self._open.items()):
            self._forget(call)
            self.refuse(method, call, errors.STOPPED())

    def call(self, call: int, method: int, message: bytes, meta: Meta) -> None:
        """One unary request that did not come as gRPC."""
        self.dispatch([(_transport.UNARY, call, method, message, meta)], {})

    def _wait(self, early: EarlyToken, method: int, call: int, retry: Callable[[], None]) -> None:
        """Do a request again when its caller's token is known; a stream's keep their order."""

        def again(error: errors.EtcdError | None) -> None:
            if error is None:
                retry()
            else:
                self._forget(call)
                self.refuse(method, call, error)

        self.node.auth.wait(early, again)

    def refuse(self, method: int, call: int, error: errors.EtcdError) -> None:
        """End a call with an error of the table."""
        self.grpc.handled[method][error.code] += 1
        self.node.out.failures.append((call, error.code, error.text))

    def _bug(self, method: int, call: int, error: Exception) -> None:
        self.node.ports.bug(METHODS[method][0], error)
        self.node.out.failures.append((call, errors.INTERNAL, f"{type(error).__name__}: {error}"))

    # ---- streams

    def open_stream(self, call: int, method: int, meta: Meta) -> None:
        """A client-streaming or bidirectional call began."""
        self.grpc.started[method] += 1
        refusal = self._refusal(method, b"", meta)
        if refusal is not None:
            self.refuse(method, call, refusal)
            return
        try:
            self._streams[method][0](call, meta)
        except errors.EtcdError as error:
            self.refuse(method, call, error)
            return
        self._open[call] = (method, meta)

    def stream_message(self, call: int, message: bytes) -> None:
        """A message of an open stream."""
        found = self._open.get(call)
        if found is None:
            return  # this member has just ended the call
        method, meta = found
        self.grpc.received[method] += 1
        try:
            if len(message) > LIGHT_BYTES:
                self.node.auth.authorizer.any_user(meta)
            self._streams[method][1](call, message, meta)
        except EarlyToken as early:
            self._wait(early, method, call, partial(self.stream_message, call, message))
        except errors.EtcdError as error:
            self._forget(call)
            self.refuse(method, call, error)
        except Exception as error:
            self._forget(call)
            self._bug(method, call, error)

    def end_stream(self, call: int) -> None:
        """The client sends no more."""
        found = self._open.get(call)
        if found is not None and not self._streams[found[0]][2](call):
            self._open.pop(call, None)

    def _forget(self, call: int) -> None:
        found = self._open.pop(call, None)
        if found is not None and self._streams[found[0]][3] is not None:
            self._streams[found[0]][3](call)

    def hang_up(self, call: int) -> None:
        """A client wants no more of a call."""
        if self.audit:
            self.audit.gone(call)
        self._forget(call)
        self.node.streams.gone(call)


def _learner_serves(path: str, message: bytes) -> bool:
    if path != LEARNER_RANGE:
        return path in LEARNER_OTHERS
    try:
        return bool(rpc.RangeRequest.FromString(message).serializable)
    except DecodeError:
        return True  # its handler refuses it


def _unimplemented(path: str) -> Callable[..., None]:
    service, _, name = path[1:].partition("/")

    def refuse(*_: object) -> None:
        raise errors.EtcdError(errors.UNIMPLEMENTED, f"unknown method {name} for service {service}")

    return refuse
