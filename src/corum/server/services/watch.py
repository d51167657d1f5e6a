"""The Watch service: connects client streams to the watch hub (rpc §5)."""

from __future__ import annotations

from dataclasses import dataclass
from random import Random
from typing import Any, Final

from corum import errors
from corum.mvcc.watch import WatchHub
from corum.pb import rpc
from corum.server.auth.authenticator import Auth, EarlyToken
from corum.server.auth.open_readers import OpenReaders, cancel_reason
from corum.server.core.callers import PEER, Meta
from corum.server.core.outbox import Outbox
from corum.server.core.ports import NodeConfig
from corum.server.core.state import NodeState
from corum.server.services.calls import Rpc
from corum.server.writes.apply import Applier

PROGRESS_JITTER: Final = 0.1


@dataclass(eq=False, repr=False)
class WatchService:
    """Serves Watch streams. Each message creates a watch, cancels one, or requests progress."""

    _config: NodeConfig
    _state: NodeState
    _hub: WatchHub
    _applier: Applier
    _auth: Auth
    _readers: OpenReaders
    _out: Outbox
    _rng: Random

    def opened(self, call: int, meta: Meta) -> None:
        """Register a new stream, adding up to 10 % of jitter to its progress interval."""
        interval = self._config.watch_progress_ns
        jitter = int(interval * PROGRESS_JITTER * self._rng.random())
        self._hub.open(call, self._state.now_ns, interval + jitter, meta[PEER])

    def half_closed(self, call: int) -> bool:
        """Return True: as in etcd, watches go on after the client has closed its half."""
        return True

    def closed(self, call: int) -> None:
        """Remove a closed stream and its watches."""
        self._readers.watch_users.pop(call, None)
        self._hub.close(call)

    def message(self, call: Rpc) -> None:
        """Handle a WatchRequest. An empty one is ignored."""
        request = call.request
        kind = request.WhichOneof("request_union")
        hub = self._hub
        self._applier.notify_watchers()
        if kind == "create_request":
            output = self._create(call.id, request.create_request, call.meta)
        elif kind == "cancel_request":
            output = hub.cancel(call.id, request.cancel_request.watch_id)
        elif kind == "progress_request":
            output = hub.progress(call.id)
        else:
            return
        self._out.messages += output

    def _create(self, call: int, request: Any, meta: Meta) -> list[tuple[int, bytes]]:
        key = request.key or b"\0"
        try:
            # the hub refuses a negative revision for every client, as etcd does
            if request.start_revision >= 0:
                self._auth.authorizer.read(meta, key, request.range_end)
                if self._auth.authorizer.enabled:
                    self._readers.watch_users[call] = self._auth.identify(meta).user
        except EarlyToken:
            raise
        except errors.EtcdError as error:
            return self._hub.refuse(call, cancel_reason(error))
        filters = request.filters
        return self._hub.create(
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
