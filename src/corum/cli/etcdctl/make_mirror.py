"""make-mirror: copy a key range to another cluster, then follow its changes."""

from __future__ import annotations

from threading import Thread
from time import sleep
from typing import TYPE_CHECKING

from corum.cli.command import bad_arguments
from corum.cli.etcdctl.context import Context, to_bytes
from corum.client import Session, Watching, methods, pages
from corum.client.errors import ClientError
from corum.client.options import Options
from corum.client.requests import prefix_end
from corum.client.watch_state import WatchState
from corum.pb import rpc

if TYPE_CHECKING:
    from collections.abc import Iterable

    from corum.cli.command import Invocation
    from corum.client.results import Event, KeyValue

REPORT_S = 30
BOTH = "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one"


def make_mirror(invocation: Invocation) -> int:
    with Context(invocation) as context:
        if len(context.arguments) != 1:
            raise bad_arguments("make-mirror takes one destination argument")
        values = context.values
        if values.string("dest-prefix") and values.boolean("no-dest-prefix"):
            raise bad_arguments(BOTH)
        with _destination(context, context.arguments[0]) as destination:
            mirror = Mirror(context, destination)
            Thread(target=mirror.report, daemon=True).start()
            try:
                mirror.run()
            except ClientError as error:
                raise context.failure(error) from None
        return 0


def _destination(context: Context, endpoint: str) -> Session:
    values = context.values
    flags = {
        name: values.string(f"dest-{name}")
        for name in ("cacert", "cert", "key", "user", "password")
    }
    flags["insecure_transport"] = str(values.boolean("dest-insecure-transport"))
    try:
        options = Options.from_flags(flags).replace(
            endpoints=[endpoint], timeout_s=context.timeout_s
        )
    except ValueError as error:
        raise bad_arguments(f"the destination: {error}") from None
    session = Session(options)
    try:
        session.login()
    except ClientError as error:
        raise context.failure(error, code=2) from None
    return session


class Mirror:
    """Copies keys to the destination. `count` is the number of operations applied to it."""

    def __init__(self, context: Context, destination: Session) -> None:
        values = context.values
        self._source = context.session
        self._destination = destination
        self._prefix = to_bytes(values.string("prefix"))
        self._new_prefix = self._prefix
        if values.boolean("no-dest-prefix"):
            self._new_prefix = b""
        elif values.string("dest-prefix"):
            self._new_prefix = to_bytes(values.string("dest-prefix"))
        self._ops_max = max(values.integer("max-txn-ops"), 1)
        self._revision = values.integer("rev")
        self.count = 0

    def report(self) -> None:
        """Print the number of operations every 30 seconds."""
        while True:
            print(self.count, flush=True)
            sleep(REPORT_S)

    def run(self) -> None:
        """Copy the existing keys, unless --rev is given, then follow changes forever."""
        start = self._revision or self._copy() + 1
        request = rpc.WatchCreateRequest(start_revision=start, fragment=True)
        request.key, request.range_end = self._range()
        with Watching(self._source, WatchState(request)) as watching:
            for response in watching:
                self._follow(response.events)

    def _range(self) -> tuple[bytes, bytes]:
        if self._prefix:
            return self._prefix, prefix_end(self._prefix)
        return b"\0", b"\0"

    def _copy(self) -> int:
        """Copy all keys at one revision, and return that revision."""
        begin, end = self._range()
        request = rpc.RangeRequest(key=begin, range_end=end)
        for page in pages(self._source, request):
            for pair in page:
                self._send([self._put(pair)])
        return request.revision

    def _follow(self, events: Iterable[Event]) -> None:
        """Apply events in one transaction per revision, splitting it where necessary."""
        waiting: list[rpc.RequestOp] = []
        keys: set[bytes] = set()
        revision = 0
        for event in events:
            pair = event.kv
            full = len(waiting) >= self._ops_max or pair.key in keys
            if waiting and (pair.mod_revision != revision or full):
                self._send(waiting)
                waiting, keys = [], set()
            revision = pair.mod_revision
            keys.add(pair.key)
            waiting.append(self._delete(pair) if event.deleted else self._put(pair))
        if waiting:
            self._send(waiting)

    def _put(self, pair: KeyValue) -> rpc.RequestOp:
        return rpc.RequestOp(
            request_put=rpc.PutRequest(key=self._renamed(pair.key), value=pair.value)
        )

    def _delete(self, pair: KeyValue) -> rpc.RequestOp:
        return rpc.RequestOp(
            request_delete_range=rpc.DeleteRangeRequest(key=self._renamed(pair.key))
        )

    def _renamed(self, key: bytes) -> bytes:
        return self._new_prefix + key[len(self._prefix) :]

    def _send(self, operations: list[rpc.RequestOp]) -> None:
        self._destination.call(methods.TXN, rpc.TxnRequest(success=operations))
        self.count += len(operations)
