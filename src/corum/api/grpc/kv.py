"""Decodes and validates the requests of the KV service (rpc §4)."""

from __future__ import annotations

from typing import Final

from corum import errors
from corum.api.grpc.bounds import check_operations
from corum.api.grpc.decoding import decoded
from corum.api.grpc.deep_txn import read_deep
from corum.mvcc.request_checks import check_delete, check_put, check_range, check_stream, check_txn
from corum.mvcc.request_wire import read_plan, read_put
from corum.mvcc.requests import Plan, delete_of, is_read_only, plan_of, put_of
from corum.pb import rpc
from corum.pb.scanner import Scanner, Unusual
from corum.server.admission import LIGHT_BYTES
from corum.server.core.callers import Meta
from corum.server.core.compatibility import encoded
from corum.server.core.space import plan_cost
from corum.server.services.kv import KvService

KEY_TAG: Final = b"\x0a"
SERIALIZABLE: Final = b"\x38\x01"
"""Field 7 of a RangeRequest."""

ONE_BYTE: Final = 0x80


class KvHandlers:
    """Hand-written decoders for the busiest methods. `KvService` has them authorized."""

    def __init__(self, kv: KvService, txn_ops_max: int) -> None:
        self._kv = kv
        self._ops_max = txn_ops_max

    def range(self, call: int, message: bytes, meta: Meta) -> None:
        size = len(message)
        # a message with only a short key is read without decoding it
        if message[:1] == KEY_TAG and 2 < size < ONE_BYTE:
            if message[1] == size - 2:
                self._kv.get(call, message[2:], meta, serializable=False)
                return
            if message[1] == size - 4 and message[-2:] == SERIALIZABLE and size > 4:
                self._kv.get(call, message[2:-2], meta, serializable=True)
                return
        request = decoded(rpc.RangeRequest, message)
        check_range(request)
        self._kv.range(call, request, meta)

    def range_stream(self, call: int, message: bytes, meta: Meta) -> None:
        request = decoded(rpc.RangeRequest, message)
        check_stream(request)
        self._kv.range_stream(call, request, meta)

    def put(self, call: int, message: bytes, meta: Meta) -> None:
        try:
            put = read_put(Scanner(message, 0, len(message)))
        except Unusual:
            request = decoded(rpc.PutRequest, message)
            put, message = put_of(request), encoded(request)
        check_put(put)
        self._kv.put(call, message, meta, put)

    def delete_range(self, call: int, message: bytes, meta: Meta) -> None:
        """Delete a key or a range in one revision."""
        request = decoded(rpc.DeleteRangeRequest, message)
        deletion = delete_of(request)
        check_delete(deletion)
        self._kv.delete_range(call, encoded(request), meta, deletion)

    def txn(self, call: int, message: bytes, meta: Meta) -> None:
        """Validate and run a transaction. One without writes is served as a read."""
        if len(message) > LIGHT_BYTES:
            check_operations(message, self._ops_max)
        try:
            plan = read_plan(Scanner(message, 0, len(message)))
        except Unusual:
            plan, message = self._unusual_txn(message)
        check_txn(plan, self._ops_max)
        cost = plan_cost(plan)
        if cost == 0 and is_read_only(plan):
            self._kv.read_txn(call, plan, meta)
        else:
            self._kv.txn(call, message, meta, plan, cost)

    def _unusual_txn(self, message: bytes) -> tuple[Plan, bytes]:
        """Decode a transaction with protobuf. Return it, and its bytes for the log."""
        try:
            request = decoded(rpc.TxnRequest, message)
        except errors.EtcdError:
            deep = read_deep(message, self._ops_max)
            if deep is None:
                raise
            return plan_of(deep[0]), deep[1]
        return plan_of(request), encoded(request)
