"""Counts the operations of a long transaction before it is decoded. Pure.

Two bytes can be an operation, so a message of 2 MiB can hold a million; decoding them takes a
member's loop longer than an election takes. Short messages are not looked at here.
Bounds: `LIGHT_BYTES`, `NESTED_SHARE`.
"""

from __future__ import annotations

from typing import Final

from corum import errors
from corum.pb.varints import read_varint
from corum.pb.wire import BYTES, FIXED32, FIXED64, VARINT
from corum.server.admission import LIGHT_BYTES

NESTED_SHARE: Final = 16
"""A transaction with all that is nested in it has at most this many times --max-txn-ops operations
(etcd bounds each list by itself)."""
DEPTH_MAX: Final = 128
"""Levels of nested transactions; etcd's default --max-txn-ops allows no more."""

_TXN_FIELD: Final = 4
"""`request_txn` of a RequestOp."""


def check_operations(message: bytes, ops_max: int) -> None:
    """Raises TOO_MANY_OPS for a TxnRequest with a list longer than `ops_max`, or with too many
    operations together. Looks at no more of them than are allowed."""
    if len(message) > LIGHT_BYTES:
        _Count(message, ops_max).transaction(0, len(message), 0)


def depth_of(message: bytes, ops_max: int) -> int:
    """Return how deep a TxnRequest of any length is nested. Raises like `check_operations`."""
    count = _Count(message, ops_max)
    count.transaction(0, len(message), 0)
    return count.depth


class _Count:
    """Walks over the fields of a transaction without decoding them."""

    def __init__(self, message: bytes, ops_max: int) -> None:
        self._message = message
        self._ops_max = ops_max
        self.depth = 0
        self._left = 2 * NESTED_SHARE * max(ops_max, 1)
        """Remaining field budget. Each operation uses two: its list item and its request."""

    def transaction(self, at: int, end: int, depth: int) -> None:
        """The fields of a TxnRequest: compares (1), success (2), failure (3)."""
        counts = [0, 0, 0, 0]
        if depth > DEPTH_MAX:
            raise errors.TOO_MANY_OPS()
        self.depth = max(self.depth, depth)
        while at < end:
            field, start, at = self._field(at, end)
            if 0 < field < len(counts):
                counts[field] += 1
                if counts[field] > self._ops_max:
                    raise errors.TOO_MANY_OPS()
                if field > 1:
                    self._operation(start, at, depth)

    def _operation(self, at: int, end: int, depth: int) -> None:
        while at < end:
            field, start, at = self._field(at, end)
            if field == _TXN_FIELD:
                self.transaction(start, at, depth + 1)

    def _field(self, at: int, end: int) -> tuple[int, int, int]:
        """Return (number, start, end) of the field at an offset. An invalid field ends the scan,
        and the decoder reports it."""
        self._left -= 1
        if self._left < 0:
            raise errors.TOO_MANY_OPS()
        try:
            key, at = read_varint(self._message, at)
            kind = key & 7
            if kind == BYTES:
                length, start = read_varint(self._message, at)
                return key >> 3, start, min(start + length, end)
            if kind == VARINT:
                return 0, at, read_varint(self._message, at)[1]
            if kind in (FIXED32, FIXED64):
                return 0, at, at + (4 if kind == FIXED32 else 8)
        except ValueError:
            pass
        return 0, end, end
