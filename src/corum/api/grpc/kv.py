"""The KV service (rpc §4): decode, validate, authorize; writes go to the log, reads to the
store."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, ClassVar, Final

from corum import errors
from corum.api.grpc.bounds import LIGHT_BYTES, check_operations
from corum.api.grpc.calls import OnMessage, Service, decoded
from corum.api.grpc.deep_txn import read_deep
from corum.mvcc.guarded import guarded_put
from corum.mvcc.txn import (
    Plan,
    check_delete,
    check_range,
    check_stream,
    check_txn,
    is_read_only,
    steps_of,
)
from corum.pb import rpc
from corum.server.callers import Meta
from corum.server.upkeep.space import plan_cost
from corum.server.writes.operations import COMPACTION

KEY_TAG: Final = b"\x0a"
SERIALIZABLE: Final = b"\x38\x01"
"""Field 7 of a RangeRequest."""

COMPARE_END: Final = b"\x82"
"""Where this byte is missing, there is no field 64, the range_end of a Compare."""

ONE_BYTE: Final = 0x80
TWO_BYTES: Final = 0x4000


class KvService(Service):
    """Range, RangeStream, Put, DeleteRange, Txn, Compact."""

    PATH: ClassVar[str] = "/etcdserverpb.KV/"

    def unary(self) -> dict[str, OnMessage]:
        """Handlers by method name."""
        return {
            "Range": self.range,
            "RangeStream": self.range_stream,
            "Put": self.put,
            "DeleteRange": self.delete_range,
            "Txn": self.txn,
            "Compact": self.compact,
        }

    def range(self, call: int, message: bytes, meta: Meta) -> None:
        """A read: of this member's state as it is (serializable), or behind a ReadIndex round."""
        node, size = self.node, len(message)
        # a message with only a short key is read without decoding it
        if message[:1] == KEY_TAG and 2 < size < ONE_BYTE:
            if message[1] == size - 2:
                node.admission.check_open(meta)
                node.reads.add(node.ranges.serve_key, call, message[2:], meta)
                return
            if message[1] == size - 4 and message[-2:] == SERIALIZABLE and size > 4:
                key = message[2:-2]
                node.auth.authorizer.read(meta, key, b"")
                node.admission.check_open(meta)
                node.ranges.serve_key(call, key)
                return
        self._range(call, message, meta)

    def range_stream(self, call: int, message: bytes, meta: Meta) -> None:
        """The same result in chunks; header, more and count come with the last one."""
        request = decoded(rpc.RangeRequest, message)
        check_stream(request)
        self._read(call, request, meta, self.node.ranges.stream)

    def _range(self, call: int, message: bytes, meta: Meta) -> None:
        request = decoded(rpc.RangeRequest, message)
        check_range(request)
        self._read(call, request, meta, self.node.ranges.serve)

    def _read(self, call: int, request: Any, meta: Meta, serve: Callable[[int, Any], None]) -> None:
        node = self.node
        if request.serializable:
            node.auth.authorizer.read(meta, request.key, request.range_end)
            node.admission.check_open(meta)
            serve(call, request)
        else:
            node.admission.check_open(meta)
            node.reads.add(serve, call, request, meta)

    def put(self, call: int, message: bytes, meta: Meta) -> None:
        """One key; the client's own bytes become the entry."""
        request = decoded(rpc.PutRequest, message)
        key, value = request.key, request.value
        if not key:
            raise errors.EMPTY_KEY()
        plain = len(message) == plain_put_bytes(len(key), len(value))
        if not plain and request.ignore_value and value:
            raise errors.VALUE_PROVIDED()
        if not plain and request.ignore_lease and request.lease:
            raise errors.LEASE_PROVIDED()
        self.node.key_writes.put(call, message, meta, request, key, value, plain)

    def delete_range(self, call: int, message: bytes, meta: Meta) -> None:
        """Delete a key or a range in one revision."""
        request = decoded(rpc.DeleteRangeRequest, message)
        check_delete(request)
        self.node.key_writes.delete_range(call, _without_zeros(message, request), meta, request)

    def txn(self, call: int, message: bytes, meta: Meta) -> None:
        """If / then / else; one without writes is served as a read."""
        node = self.node
        if len(message) > LIGHT_BYTES:
            node.auth.authorizer.any_user(meta)
            check_operations(message, node.config.txn_ops_max)
        try:
            request = decoded(rpc.TxnRequest, message)
        except errors.EtcdError:
            deep = read_deep(message, node.config.txn_ops_max)
            if deep is None:
                raise
            plan = check_txn(deep[0], node.config.txn_ops_max)
            node.key_writes.txn(call, deep[1], meta, plan, plan_cost(plan))
            return
        guarded = None if node.auth.authorizer.enabled else guarded_put(request)
        if guarded is not None and max(1, len(guarded.checks)) <= node.config.txn_ops_max:
            if COMPARE_END in message:
                message = _without_zeros(message, request)
            node.key_writes.guarded_put(call, message, meta, guarded)
            return
        plan = check_txn(request, node.config.txn_ops_max)
        cost = plan_cost(plan)
        if cost == 0 and is_read_only(plan):
            if is_serializable(plan):
                node.auth.authorizer.txn(meta, plan)
                node.admission.check_open(meta)
                node.ranges.read_txn(call, plan)
            else:
                node.admission.check_open(meta)
                node.reads.add(node.ranges.read_txn, call, plan, meta)
            return
        node.key_writes.txn(call, _without_zeros(message, request), meta, plan, cost)

    def compact(self, call: int, message: bytes, meta: Meta) -> None:
        """Forget history up to a revision; physical ones answer when the rows are gone."""
        request = decoded(rpc.CompactionRequest, message)
        node = self.node
        node.admission.check_writable(meta)
        user = node.auth.authorizer.admin(meta)
        answer = node.compactions.answer if request.physical else None
        node.proposals.add(COMPACTION, message, request, call, answer=answer, prefix=user)


def _without_zeros(message: bytes, request: Any) -> bytes:
    """`message` as it enters the log: without fields that hold zero, but are written out.

    A Go member up to 3.6 takes an empty range_end that it finds in an entry for "all keys from here
    on". It never writes one itself, so a client's must not get there.
    """
    return request.SerializeToString() if b"\0" in message else message


def is_serializable(plan: Plan) -> bool:
    """Every range of it may be served from this member's own state."""
    return all(asked.serializable for _, asked in steps_of(plan))


def plain_put_bytes(key: int, value: int) -> int:
    """Size of a PutRequest that holds a key and a value of these sizes and nothing else."""
    size = key + 2 if key < ONE_BYTE else key + 3
    if value:
        size += value + (2 if value < ONE_BYTE else 3 if value < TWO_BYTES else 4)
    return size
