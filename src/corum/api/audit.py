"""The audit log: records each change and each refusal, with the user and the address.

A call is noted when it arrives, and logged when its answer is in the outbox. Keys and names are
logged; values and passwords never are. The limits are `OPEN_MAX` open calls, `CHANGES_MAX` keys per
transaction and `TEXT_MAX` characters per key.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from itertools import islice
from typing import Any, Final

from google.protobuf.message import DecodeError

from corum import errors
from corum.api.grpc.deep_txn import read_deep
from corum.api.v2.access import BASIC
from corum.api.v2.callers import basic
from corum.common.values import NS_PER_S, value
from corum.pb import lenient, rpc
from corum.pb.methods import methods
from corum.server.auth.logins import address_of
from corum.server.core.callers import PEER, Meta, http_meta
from corum.server.core.outbox import GRPC_OK, Message, Outbox, whole
from corum.server.services.interface import Services
from corum.telemetry.audit_file import AuditFile

OPEN_MAX: Final = 400_000
CHANGES_MAX: Final = 100
TEXT_MAX: Final = 1_000
WARN_NS: Final = 10 * NS_PER_S
"""Time between two warnings about lost lines."""

TXN: Final = "/etcdserverpb.KV/Txn"
ALARM: Final = "/etcdserverpb.Maintenance/Alarm"
AUTHENTICATE: Final = "/etcdserverpb.Auth/Authenticate"
READS: Final = frozenset(
    (
        *("/etcdserverpb.KV/Range", "/etcdserverpb.KV/RangeStream", "/etcdserverpb.Watch/Watch"),
        *("/etcdserverpb.Lease/LeaseKeepAlive", "/etcdserverpb.Lease/LeaseTimeToLive"),
        *("/etcdserverpb.Lease/LeaseLeases", "/etcdserverpb.Cluster/MemberList"),
        *("/etcdserverpb.Maintenance/Status", "/etcdserverpb.Maintenance/Hash"),
        *("/etcdserverpb.Maintenance/HashKV", "/etcdserverpb.Auth/AuthStatus"),
        *("/etcdserverpb.Auth/UserGet", "/etcdserverpb.Auth/UserList"),
        *("/etcdserverpb.Auth/RoleGet", "/etcdserverpb.Auth/RoleList"),
        *("/v3electionpb.Election/Leader", "/v3electionpb.Election/Observe"),
        *("/grpc.health.v1.Health/Check", "/grpc.health.v1.Health/Watch"),
        "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
        "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
    )
)
"""Methods that are recorded only when they are refused. All other methods change something or
return all data."""
TEXTS: Final = frozenset(
    ("key", "range_end", "name", "user", "role", "peerURLs", "version", "targetVersion")
)
"""Text and bytes fields that are logged. Others may hold secrets."""
REFUSALS: Final = frozenset(
    (
        errors.AUTH_PERMISSION_DENIED.text,
        errors.INVALID_AUTH_TOKEN.text,
        errors.USER_EMPTY.text,
        errors.AUTH_FAILED.text,
    )
)
UNSURE: Final = (errors.UNAVAILABLE, errors.DEADLINE_EXCEEDED)
"""Error codes after which a change may still have been applied."""
DONE, REFUSED, UNKNOWN = "done", "refused", "unknown"
V2_READS: Final = ("GET", "HEAD", "OPTIONS")


@value
class OpenCall:
    """A call without an answer yet."""

    method: str
    """A gRPC path, or a v2 request's verb and path."""
    message: bytes
    meta: Meta
    user: str
    """If empty, it is looked up later."""
    changes: bool


class Audit:
    """Matches answers to requests and writes audit records. Used by the loop thread only."""

    def __init__(self, services: Services, file: AuditFile) -> None:
        self._admission = services.admission
        self._clock = services.clock
        self._logger = services.logger
        self._ops_max = services.config.txn_ops_max
        self._file = file
        self._open: dict[int, OpenCall] = {}
        self._lost_reported = 0
        self._next_warning_ns = 0
        services.out.subscribe(self._answered)

    # ---- requests

    def note(self, call: int, path: str, message: bytes, meta: Meta) -> None:
        """Start tracking a gRPC request or stream message."""
        changes = path not in READS
        # look the user up now: the change may invalidate the token
        user = self._user(meta) if changes else ""
        self._note(call, OpenCall(path, message, meta, user, changes))

    def note_v2(
        self, call: int, verb: str, path: str, headers: Mapping[str, str], peer: object
    ) -> None:
        """Start tracking a v2 request."""
        header = headers.get("authorization", "")
        meta = http_meta(header, peer)
        is_basic = header.partition(" ")[0].lower() == BASIC
        user = basic(header)[0] if is_basic else self._user(meta)
        self._note(call, OpenCall(f"{verb} {path}", b"", meta, user, verb not in V2_READS))

    def _note(self, call: int, pending: OpenCall) -> None:
        self._open[call] = pending
        if len(self._open) > OPEN_MAX:
            self.gone(next(iter(self._open)))

    def gone(self, call: int) -> None:
        """Record a cancelled write as having an unknown result."""
        pending = self._open.pop(call, None)
        if pending is not None and pending.changes:
            self._write(pending, UNKNOWN)

    def refused(self, path: str, meta: Meta, error: errors.EtcdError) -> None:
        """Record a call that was refused before it reached a handler."""
        if error.text in REFUSALS:
            self._write(OpenCall(path, b"", meta, "", changes=False), REFUSED)

    def _user(self, meta: Meta) -> str:
        return self._admission.client(meta).user

    # ---- answers

    def _answered(self, out: Outbox) -> None:
        """Record the answers in the outbox before it is flushed."""
        if self._open:
            for call, response in out.answers:
                pending = self._open.pop(call, None)
                if pending is not None and pending.changes:
                    self._write(pending, DONE, response)
            for call, message in out.messages:
                self._record_refused_watch(call, message)
            for call, code, text in out.failures:
                self._failed(call, code, text)
            for call, status, _, _ in out.pages:
                self._paged(call, status)
        if (
            self._file.lost > self._lost_reported
            and self._clock.clock_ns() >= self._next_warning_ns
        ):
            self._next_warning_ns = self._clock.clock_ns() + WARN_NS
            lost, self._lost_reported = self._file.lost - self._lost_reported, self._file.lost
            text = "lines of the audit log are lost: its disk is full or too slow"
            self._logger("error", text, count=lost)

    def _failed(self, call: int, code: int, text: str) -> None:
        pending = self._open.pop(call, None)
        if pending is None:
            return
        if text in REFUSALS:
            self._write(pending, REFUSED)
        elif pending.changes and code == GRPC_OK:
            self._write(pending, DONE)
        elif pending.changes and code in UNSURE:
            self._write(pending, UNKNOWN)

    def _record_refused_watch(self, call: int, message: bytes) -> None:
        """Record a refused watch, which appears as a message on a stream that stays open."""
        if b"rpc error: code = " not in message or call not in self._open:
            return
        pending = self._open[call]
        if pending.method.endswith("/Watch"):
            reason = rpc.WatchResponse.FromString(message).cancel_reason
            if reason.partition(" desc = ")[2] in REFUSALS:
                self._write(pending, REFUSED)

    def _paged(self, call: int, status: int) -> None:
        pending = self._open.pop(call, None)
        if pending is None:
            return
        if status in (401, 403):
            self._write(pending, REFUSED)
        elif pending.changes and status < 400:
            self._write(pending, DONE)
        elif pending.changes and status >= 500:
            self._write(pending, UNKNOWN)

    # ---- lines

    def _write(self, pending: OpenCall, result: str, response: Message = b"") -> None:
        peer = pending.meta[PEER]
        method = pending.method
        record: dict[str, object] = {
            "time": datetime.now(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z"),
            "user": pending.user or self._user(pending.meta),
            "address": address_of(peer),
            "method": shown(method),
            "result": result,
        }
        request = self._decoded(pending) if method in methods() else None
        if request is not None:
            kind = methods()[method].response_class()
            done = lenient.message(kind, whole(response)) if response else None
            if done is not None and hasattr(done, "header"):
                record["revision"] = done.header.revision
            if method == ALARM and request.action == rpc.AlarmRequest.GET and result != REFUSED:
                return  # the request only listed alarms
            if method == TXN:
                made = list(islice(changes_of(request, done), CHANGES_MAX + 1))
                if not made and result != REFUSED:
                    return  # the request only read
                record["changes"] = made[:CHANGES_MAX]
                record["more"] = len(made) > CHANGES_MAX
            elif pending.message:
                record["request"] = fields_of(request)
            if method == AUTHENTICATE:
                record["user"] = shown(request.name)
        self._file.write(record)

    def _decoded(self, pending: OpenCall) -> Any:
        """Decode the request; None if it is invalid. A refused request may be unvalidated."""
        with suppress(DecodeError):
            return methods()[pending.method].request_class().FromString(pending.message)
        if pending.method == TXN:
            with suppress(errors.EtcdError):
                deep = read_deep(pending.message, self._ops_max)
                return None if deep is None else deep[0]
        return None


def changes_of(request: Any, response: Any) -> Iterator[dict[str, object]]:
    """Yield a transaction's writes. Without a response, yield those of both branches."""
    if response is None:
        taken = [*request.success, *request.failure]
    else:
        taken = request.success if response.succeeded else request.failure
    for number, operation in enumerate(taken):
        kind = operation.WhichOneof("request")
        if kind == "request_put":
            yield {"put": fields_of(operation.request_put)}
        elif kind == "request_delete_range":
            yield {"delete": fields_of(operation.request_delete_range)}
        elif kind == "request_txn":
            inner = None if response is None else response.responses[number].response_txn
            yield from changes_of(operation.request_txn, inner)


def fields_of(message: Any) -> dict[str, object]:
    """Return the fields of a request that the audit log shows: no values and no secrets."""
    found: dict[str, object] = {}
    for field, content in message.ListFields():
        if isinstance(content, str | bytes):
            if field.name in TEXTS:
                found[field.name] = shown(content)
        elif isinstance(content, int):
            found[field.name] = content
        elif field.message_type is None:
            if field.name in TEXTS:
                found[field.name] = [shown(each) for each in islice(content, CHANGES_MAX)]
        elif hasattr(content, "ListFields"):
            found[field.name] = fields_of(content)
    return found


def shown(text: str | bytes) -> str:
    """Decode and truncate a key, name or path for the log."""
    if isinstance(text, bytes):
        text = text[: 4 * TEXT_MAX].decode("utf-8", "backslashreplace")
    return text if len(text) <= TEXT_MAX else text[:TEXT_MAX] + "…"
