"""The Watch service: requests of a stream to the hub, the hub's answers to the stream (rpc §5)."""

from __future__ import annotations

from typing import Any, Final

from corum import errors
from corum.api.grpc.calls import Service, decoded
from corum.pb import rpc
from corum.server.auth.authenticator import EarlyToken
from corum.server.callers import Meta
from corum.server.node import Node

PROGRESS_JITTER: Final = 0.1
CHECKED_MAX: Final = 1_000
"""Streams whose rights are looked at in one tick."""


class WatchService(Service):
    """One bidirectional method; every message creates, cancels or asks for progress."""

    PATH = "/etcdserverpb.Watch/"

    def __init__(self, node: Node) -> None:
        super().__init__(node)
        self._users: dict[int, str] = {}
        """Users by stream. Streams that began while authentication was off are missing."""
        self._unchecked: list[int] = []
        """Streams to look at, as rights have changed."""
        node.auth.followers.append(self.follow_rights)

    def streams(self) -> dict[str, Any]:
        """(open, message, end) by method name."""
        return {"Watch": (self.opened, self.message, self.half_closed)}

    def opened(self, call: int, meta: Meta) -> None:
        """A stream began; its progress interval carries up to 10 % of jitter."""
        node = self.node
        node.admission.check_open(meta)
        interval = node.config.watch_progress_ns
        jitter = int(interval * PROGRESS_JITTER * node.ports.rng.random())
        node.watch.open(call, node.state.now_ns, interval + jitter)

    def follow_rights(self, changed: bool) -> None:
        """Every tick: watches end when the user behind them, or the right, is gone."""
        if changed:
            self._unchecked = self.node.watch.streams if self.node.auth.authorizer.enabled else []
        if self._unchecked:
            calls, self._unchecked = self._unchecked[:CHECKED_MAX], self._unchecked[CHECKED_MAX:]
            self.node.applier.notify_watchers()
            for call in calls:
                self._check_rights(call)

    def _check_rights(self, call: int) -> None:
        node, user = self.node, self._users.get(call, "")
        for watch_id, key, end in node.watch.watched(call):
            try:
                node.auth.check_still_reads(user, key, end)
            except errors.EtcdError as error:
                node.out.messages += node.watch.cancel(call, watch_id, _in_words(error))

    def half_closed(self, call: int) -> bool:
        """Return True: as in etcd, watches go on after the client has closed its half."""
        return True

    def closed(self, call: int) -> None:
        """The call is gone."""
        self._users.pop(call, None)
        self.node.watch.close(call)

    def message(self, call: int, message: bytes, meta: Meta) -> None:
        """A WatchRequest; one without a member is ignored."""
        request = decoded(rpc.WatchRequest, message)
        kind = request.WhichOneof("request_union")
        hub = self.node.watch
        self.node.applier.notify_watchers()
        if kind == "create_request":
            output = self._create(call, request.create_request, meta)
        elif kind == "cancel_request":
            output = hub.cancel(call, request.cancel_request.watch_id)
        elif kind == "progress_request":
            output = hub.progress(call)
        else:
            return
        self.node.out.messages += output

    def _create(self, call: int, request: Any, meta: Meta) -> list[tuple[int, bytes]]:
        node = self.node
        key = request.key or b"\0"
        try:
            # the hub refuses a negative revision for every client, as etcd does
            if request.start_revision >= 0:
                node.auth.authorizer.read(meta, key, request.range_end)
                if node.auth.authorizer.enabled:
                    self._users[call] = node.auth.identify(meta).user
        except EarlyToken:
            raise
        except errors.EtcdError as error:
            return node.watch.refuse(call, _in_words(error))
        filters = request.filters
        return node.watch.create(
            call,
            key,
            request.range_end,
            start_revision=request.start_revision,
            watch_id=request.watch_id,
            progress_notify=request.progress_notify,
            no_put=rpc.WatchCreateRequest.NOPUT in filters,
            no_delete=rpc.WatchCreateRequest.NODELETE in filters,
            prev_kv=request.prev_kv,
            fragment=request.fragment,
        )


def _in_words(error: errors.EtcdError) -> str:
    """An error as Go's gRPC writes it. Clients compare the text, to log in again."""
    return f"rpc error: code = {errors.code_name(error.code)} desc = {error.text}"
