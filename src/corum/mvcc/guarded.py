"""A fast path for the conditional put that locks, counters and caches use.

It handles `If(version/create/mod/value/lease ...) Then(put) [Else(put)]` with puts that have no
options, in two steps instead of the dozen that `txn` and `Write` need. `guarded_put` recognizes
such a request on the member that received it. Other requests, and other members, use the general
path. `tests/mvcc/test_guarded.py` checks that both paths give the same state and response.
"""

from __future__ import annotations

import operator
from collections.abc import Callable
from typing import Any, Final

from corum.mvcc.index import DEAD, RECORD
from corum.mvcc.reads import ReadView
from corum.mvcc.revision import decode_kv
from corum.mvcc.txn import (
    TARGET_CREATE,
    TARGET_LEASE,
    TARGET_MOD,
    TARGET_VALUE,
    TARGET_VERSION,
    CompareLike,
    OpLike,
    TxnLike,
)
from corum.values import value

COMPARES_MAX: Final = 16
_OPERATORS: Final[tuple[Callable[[Any, Any], bool], ...]] = (
    *(operator.eq, operator.gt, operator.lt, operator.ne),
)
"""Operators by Compare.CompareResult; the stored value is the left operand."""

# Positions of the fields in an unpacked index record.
_MAIN: Final = 0
_CREATE: Final = 4
_VERSION: Final = 5
_LEASE: Final = 6
_OF_VALUE: Final = -1

Check = tuple[bytes, int, Callable[[Any, Any], bool], Any]
"""(key, position of the field or `_OF_VALUE`, operator, operand)."""

Put = tuple[bytes, bytes]
"""Key and value."""


@value
class GuardedPut:
    """A transaction with at most one put in each branch, and at least one put in total."""

    checks: list[Check]
    success: Put | None
    failure: Put | None

    @property
    def size(self) -> int:
        """Bytes of key and value in the larger branch."""
        return max(_size(self.success), _size(self.failure))


def guarded_put(request: TxnLike) -> GuardedPut | None:
    """Parse the request for the fast path; None if it has another shape or is invalid."""
    compares, then, otherwise = request.compare, request.success, request.failure
    if len(then) > 1 or len(otherwise) > 1 or len(compares) > COMPARES_MAX:
        return None
    failure = _plain(otherwise[0]) if otherwise else None
    if otherwise and failure is None:
        return None  # checked first, to reject Kubernetes' updates before their value is copied
    success = _plain(then[0]) if then else None
    if then and success is None:
        return None
    if success is None and failure is None:
        return None  # nothing to write
    checks: list[Check] = []
    for compare in compares[:]:
        check = _check(compare)
        if check is None:
            return None
        checks.append(check)
    return GuardedPut(checks, success, failure)


def _plain(op: OpLike) -> Put | None:
    if op.WhichOneof("request") != "request_put":
        return None
    put = op.request_put
    key = put.key
    if not key or put.lease or put.prev_kv or put.ignore_value or put.ignore_lease:
        return None
    return key, put.value


def _check(compare: CompareLike) -> Check | None:
    target, result, key = compare.target, compare.result, compare.key
    if not key or compare.range_end or not 0 <= result < len(_OPERATORS):
        return None
    if target == TARGET_VERSION:
        return key, _VERSION, _OPERATORS[result], compare.version
    if target == TARGET_MOD:
        return key, _MAIN, _OPERATORS[result], compare.mod_revision
    if target == TARGET_CREATE:
        return key, _CREATE, _OPERATORS[result], compare.create_revision
    if target == TARGET_VALUE:
        return key, _OF_VALUE, _OPERATORS[result], compare.value
    if target == TARGET_LEASE:
        return key, _LEASE, _OPERATORS[result], compare.lease
    return None


def _size(put: Put | None) -> int:
    return 0 if put is None else len(put[0]) + len(put[1])


def holds(reads: ReadView, checks: list[Check], seen: dict[bytes, bytes | None]) -> bool:
    """Whether all compares hold. A missing key has zero fields and fails any value compare.

    The index records are saved in `seen`, because the put often writes one of the compared keys.
    """
    for key, field, compare, operand in checks:
        seen[key] = record = reads.index.get(key)
        if record is None or record[DEAD]:
            if field == _OF_VALUE or not compare(0, operand):
                return False
        elif field != _OF_VALUE:
            if not compare(RECORD.unpack(record)[field], operand):
                return False
        else:
            kv = reads.get(key)
            assert kv is not None, f"{key!r} is in the index, but not in the store"
            if not compare(decode_kv(kv).value, operand):
                return False
    return True
