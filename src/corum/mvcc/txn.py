"""Transactions: If (compares) Then (operations) Else (operations), nested.

Requests are etcd's TxnRequest, RequestOp and Compare, or any objects with the same fields and
`WhichOneof`; protobuf is not imported here. A request passes these steps in order:

1. `check_txn` validates it on the receiving member, before the proposal, and returns its `Plan`;
2. `choose` picks the branch of every (nested) transaction at apply time. All compares see the state
   before the first write, nested ones too;
3. `check_apply` raises any error up front, since writes cannot be rolled back;
4. `execute`.

`apply_txn` does 2 to 4. All of it is deterministic: every member gets the same result.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final, Literal, Protocol

from corum import errors
from corum.mvcc.counts import OverBudget
from corum.mvcc.reads import (
    ASCEND,
    BUDGET_KEY_BYTES,
    BY_KEY,
    DESCEND,
    RangeOptions,
    RangeResult,
    ReadView,
)
from corum.mvcc.revision import KeyValue, decode_kv
from corum.mvcc.write import Write
from corum.values import value

# Compare.CompareResult
EQUAL: Final = 0
GREATER: Final = 1
LESS: Final = 2
NOT_EQUAL: Final = 3
# Compare.CompareTarget
TARGET_VERSION: Final = 0
TARGET_CREATE: Final = 1
TARGET_MOD: Final = 2
TARGET_VALUE: Final = 3
TARGET_LEASE: Final = 4

ABSENT: Final = KeyValue(b"")
"""The KeyValue that compares use for a missing key."""

_SORT_ORDERS: Final = frozenset(range(3))
_SORT_TARGETS: Final = frozenset(range(5))


class RangeLike(Protocol):
    """The fields of a RangeRequest that this module reads."""

    key: bytes
    range_end: bytes
    limit: int
    revision: int
    sort_order: int
    sort_target: int
    keys_only: bool
    count_only: bool
    min_mod_revision: int
    max_mod_revision: int
    min_create_revision: int
    max_create_revision: int


class PutLike(Protocol):
    """The fields of a PutRequest that this module reads."""

    key: bytes
    value: bytes
    lease: int
    prev_kv: bool
    ignore_value: bool
    ignore_lease: bool


class DeleteLike(Protocol):
    """The fields of a DeleteRangeRequest that this module reads."""

    key: bytes
    range_end: bytes
    prev_kv: bool


class CompareLike(Protocol):
    """The fields of a Compare that this module reads."""

    result: int
    target: int
    key: bytes
    range_end: bytes
    version: int
    create_revision: int
    mod_revision: int
    value: bytes
    lease: int


class OpLike(Protocol):
    """The fields of a RequestOp that this module reads."""

    @property
    def request_range(self) -> RangeLike: ...
    @property
    def request_put(self) -> PutLike: ...
    @property
    def request_delete_range(self) -> DeleteLike: ...
    @property
    def request_txn(self) -> TxnLike: ...
    def WhichOneof(self, group: Literal["request"], /) -> str | None: ...


class TxnLike(Protocol):
    """The fields of a TxnRequest that this module reads."""

    @property
    def compare(self) -> Sequence[CompareLike]: ...
    @property
    def success(self) -> Sequence[OpLike]: ...
    @property
    def failure(self) -> Sequence[OpLike]: ...


@value
class PutResult:
    """The result of a put. `prev` is the previous KeyValue, if requested and present.

    `revision` is for the response's header.
    """

    prev: bytes | None
    revision: int


@value
class DeleteResult:
    """The result of a delete. `prevs` holds the deleted KeyValues, if requested.

    `revision` goes into the response header. It advances only once the transaction has written.
    """

    deleted: int
    prevs: list[bytes]
    revision: int


@value
class TxnResult:
    """The result of a transaction, with a response for each operation of the chosen branch.

    An empty operation gets None. etcd leaves the header of a nested transaction empty.
    """

    succeeded: bool
    responses: list[RangeResult | PutResult | DeleteResult | TxnResult | None]


# ---- parsing

RANGE: Final = 0
PUT: Final = 1
DELETE: Final = 2
TXN: Final = 3
NOTHING: Final = 4
"""The kind of an empty operation. `check_txn` refuses it, and `execute` skips it."""

Step = tuple[int, Any]
"""Kind and request of one operation; a put is a Put, and a nested transaction a Plan."""


class Put:
    """A PutRequest's fields, read once: protobuf copies key and value at each access."""

    __slots__ = ("ignore_lease", "ignore_value", "key", "lease", "prev_kv", "value")

    def __init__(self, request: PutLike) -> None:
        self.key = request.key
        self.value = request.value
        self.lease = request.lease
        self.prev_kv = request.prev_kv
        self.ignore_value = request.ignore_value
        self.ignore_lease = request.ignore_lease


@value
class Plan:
    """A TxnRequest as Python objects, because reading protobuf fields repeatedly is slow."""

    compares: Sequence[CompareLike]
    success: list[Step]
    failure: list[Step]


def plan_of(request: TxnLike) -> Plan:
    """Convert `request` to a Plan without validating it."""
    # Slice into lists: iterating a protobuf container ends with a costly IndexError.
    return Plan(request.compare[:], _steps(request.success[:]), _steps(request.failure[:]))


def _steps(ops: Sequence[OpLike]) -> list[Step]:
    steps: list[Step] = []
    for op in ops:
        name = op.WhichOneof("request")
        if name == "request_put":
            steps.append((PUT, Put(op.request_put)))
        elif name == "request_range":
            steps.append((RANGE, op.request_range))
        elif name == "request_delete_range":
            steps.append((DELETE, op.request_delete_range))
        elif name == "request_txn":
            steps.append((TXN, plan_of(op.request_txn)))
        else:
            steps.append((NOTHING, None))
    return steps


# ---- validation before the proposal


def check_range(request: RangeLike) -> None:
    """Validate a range request. Raises EMPTY_KEY, INVALID_SORT_OPTION."""
    if not request.key:
        raise errors.EMPTY_KEY()
    if request.sort_order not in _SORT_ORDERS or request.sort_target not in _SORT_TARGETS:
        raise errors.INVALID_SORT_OPTION()


def check_stream(request: RangeLike) -> None:
    """Check a RangeStream request: like `check_range`, without sorting and revision filters.

    A sort target without an order passes, as in etcd.
    """
    check_range(request)
    if request.sort_order == DESCEND or (
        request.sort_order == ASCEND and request.sort_target != BY_KEY
    ):
        raise errors.EtcdError(
            errors.UNIMPLEMENTED, "RangeStream does not support custom sort orders"
        )
    if range_options(request).filtered:
        raise errors.EtcdError(
            errors.UNIMPLEMENTED, "RangeStream does not support revision filters"
        )


def check_put(request: PutLike) -> None:
    """Validate a put request. Raises EMPTY_KEY, VALUE_PROVIDED, LEASE_PROVIDED."""
    if not request.key:
        raise errors.EMPTY_KEY()
    if request.ignore_value and request.value:
        raise errors.VALUE_PROVIDED()
    if request.ignore_lease and request.lease:
        raise errors.LEASE_PROVIDED()


def check_delete(request: DeleteLike) -> None:
    """Validate a delete request. Raises EMPTY_KEY."""
    if not request.key:
        raise errors.EMPTY_KEY()


def check_txn(request: TxnLike, ops_max: int) -> Plan:
    """Validate a request and return its plan; raises etcd's error if it is invalid.

    `ops_max` (`--max-txn-ops`) bounds the longest of the three lists. Nested transactions get the
    remainder.
    """
    plan = plan_of(request)
    _check_ops(plan, ops_max)
    for steps in (plan.success, plan.failure):
        # a single write cannot conflict with another one
        if len(steps) > 1 or (steps and steps[0][0] == TXN):
            _check_writes(steps)
    return plan


def _check_ops(plan: Plan, ops_max: int) -> None:
    success, failure = plan.success, plan.failure
    used = max(len(plan.compares), len(success), len(failure))
    if used > ops_max:
        raise errors.TOO_MANY_OPS()
    for compare in plan.compares:
        if not compare.key:
            raise errors.EMPTY_KEY()
    for steps in (success, failure):
        for kind, asked in steps:
            if kind == PUT:
                check_put(asked)
            elif kind == RANGE:
                check_range(asked)
            elif kind == DELETE:
                check_delete(asked)
            elif kind == TXN:
                _check_ops(asked, ops_max - used)
            else:
                raise errors.KEY_NOT_FOUND()


class _Writes:
    """Keys put and ranges deleted by a list of operations."""

    __slots__ = ("deletes", "puts")

    def __init__(self) -> None:
        self.puts: set[bytes] = set()
        self.deletes: list[tuple[bytes, bytes]] = []

    def deleted(self, key: bytes) -> bool:
        return any(low <= key < high for low, high in self.deletes)

    def add_put(self, key: bytes, *, may_repeat: bool = False) -> None:
        if (key in self.puts and not may_repeat) or (self.deletes and self.deleted(key)):
            raise errors.DUPLICATE_KEY()
        self.puts.add(key)


def _check_writes(steps: list[Step]) -> _Writes:
    """Raise DUPLICATE_KEY if any execution path puts a key twice, or puts and deletes it.

    The two branches of a nested transaction exclude each other, so they may put the same key.
    """
    writes = _Writes()
    for kind, asked in steps:
        if kind == DELETE:
            # Here, as in etcd, a range end of one zero byte does not mean "to the last key". A put
            # to a key that such a delete covers is therefore allowed, and takes effect after the
            # delete.
            writes.deletes.append((asked.key, asked.range_end or asked.key + b"\0"))
    for kind, asked in steps:
        if kind == TXN:
            then = _check_writes(asked.success)
            otherwise = _check_writes(asked.failure)
            for key in then.puts:
                writes.add_put(key)
            for key in otherwise.puts:
                writes.add_put(key, may_repeat=key in then.puts)
            writes.deletes += then.deletes
            writes.deletes += otherwise.deletes
    for kind, asked in steps:
        if kind == PUT:
            writes.add_put(asked.key)
    return writes


# ---- properties of a transaction


def steps_of(plan: Plan) -> Iterator[Step]:
    """Yield the operations of both branches, nested ones included, depth first."""
    for steps in (plan.success, plan.failure):
        for step in steps:
            if step[0] == TXN:
                yield from steps_of(step[1])
            else:
                yield step


def is_read_only(plan: Plan) -> bool:
    """Whether the transaction has only top-level ranges, and so needs no log entry."""
    return all(kind == RANGE for kind, _ in (*plan.success, *plan.failure))


def has_put(plan: Plan) -> bool:
    """Whether the transaction may grow the store."""
    return any(kind == PUT for kind, _ in steps_of(plan))


# ---- apply


def choose(reads: ReadView, plan: Plan, budget: int = 0) -> list[bool]:
    """Evaluate the compares. Return whether each transaction succeeds, nested ones depth first.

    With `budget`, raises OverBudget if a comparison concerns more keys than that.
    """
    taken = True
    for compare in plan.compares:
        if not _holds(reads, compare, budget):
            taken = False
            break
    path = [taken]
    for kind, asked in plan.success if taken else plan.failure:
        if kind == TXN:
            path += choose(reads, asked, budget)
    return path


def _holds(reads: ReadView, compare: CompareLike, budget: int) -> bool:
    if compare.range_end:
        kvs = reads.range(compare.key, compare.range_end, budget=budget).kvs
    elif compare.target != TARGET_VALUE:
        return _compared(compare, reads.describe(compare.key))
    else:
        kv = reads.get(compare.key)
        kvs = [] if kv is None else [kv]
    if not kvs:
        # A missing value cannot be told from an empty one on the wire, so it is never equal.
        return compare.target != TARGET_VALUE and _compared(compare, ABSENT)
    return all(_compared(compare, decode_kv(kv)) for kv in kvs)


def _compared(compare: CompareLike, kv: KeyValue) -> bool:
    match compare.target:
        case 0:
            order = _order(kv.version, compare.version)
        case 1:
            order = _order(kv.create_revision, compare.create_revision)
        case 2:
            order = _order(kv.mod_revision, compare.mod_revision)
        case 3:
            order = (kv.value > compare.value) - (kv.value < compare.value)
        case 4:
            order = _order(kv.lease, compare.lease)
        case _:
            order = 0  # an unknown target counts as equal, as in etcd
    match compare.result:
        case 0:
            return order == 0
        case 1:
            return order > 0
        case 2:
            return order < 0
        case 3:
            return order != 0
        case _:
            return True


def _order(left: int, right: int) -> int:
    return (left > right) - (left < right)


def check_apply(
    reads: ReadView, plan: Plan, path: Sequence[bool], lease_exists: Callable[[int], bool]
) -> None:
    """Raise the first error on this path: EMPTY_KEY, LEASE_NOT_FOUND, KEY_NOT_FOUND, FUTURE_REV or
    COMPACTED."""
    _check_steps(reads, plan, iter(path), lease_exists)


def _check_steps(
    reads: ReadView, plan: Plan, path: Iterator[bool], lease_exists: Callable[[int], bool]
) -> None:
    for kind, asked in plan.success if next(path) else plan.failure:
        if kind == PUT:
            _check_put_applies(reads, asked, lease_exists)
        elif kind == RANGE:
            _check_revision(reads, asked.revision)
        elif kind == TXN:
            _check_steps(reads, asked, path, lease_exists)


def _check_put_applies(reads: ReadView, put: Put, lease_exists: Callable[[int], bool]) -> None:
    if not put.key:  # such an entry is never proposed, and the index cannot store it
        raise errors.EMPTY_KEY()
    if put.lease and not lease_exists(put.lease):
        raise errors.LEASE_NOT_FOUND()
    if (put.ignore_value or put.ignore_lease) and reads.get(put.key) is None:
        raise errors.KEY_NOT_FOUND()


def _check_revision(reads: ReadView, revision: int) -> None:
    """Check the revision of a range inside a transaction.

    In a standalone range request, a negative revision means the newest one. In a transaction it is
    refused once anything has been compacted. That is etcd's behaviour, and all members of a cluster
    must agree on it.
    """
    if revision < 0 and revision < reads.compacted:
        raise errors.COMPACTED()
    reads.check_revision(revision)


def apply_txn(
    write: Write, request: TxnLike | Plan, lease_exists: Callable[[int], bool]
) -> TxnResult:
    """Apply a transaction. The errors of `check_apply` are raised before anything is written.

    Serves read-only transactions too: then `write.end()` has no changes.
    """
    plan = request if isinstance(request, Plan) else plan_of(request)
    path = choose(write.reads, plan)
    check_apply(write.reads, plan, path, lease_exists)
    return execute(write, plan, iter(path))


def read(reads: ReadView, plan: Plan, budget: int = 0) -> TxnResult:
    """Execute a read-only transaction. Raises the errors of `check_apply`.

    With `budget`, raises OverBudget rather than look at more than about that many keys.
    """
    path = choose(reads, plan, budget)
    check_apply(reads, plan, path, lambda lease: False)
    results: list[RangeResult] = []
    left = budget
    for _, asked in plan.success if path[0] else plan.failure:
        options = range_options(asked)
        result = reads.range(asked.key, asked.range_end, options, budget=left if budget else 0)
        results.append(result)
        left -= max(1, len(result.kvs), sum(map(len, result.kvs)) // BUDGET_KEY_BYTES)
        if budget and left <= 0:
            raise OverBudget
    return TxnResult(path[0], [*results])


def execute(write: Write, plan: Plan, path: Iterator[bool]) -> TxnResult:
    """Execute the branches chosen in `path`. All their writes share one main revision."""
    succeeded = next(path)
    responses: list[RangeResult | PutResult | DeleteResult | TxnResult | None] = []
    for kind, asked in plan.success if succeeded else plan.failure:
        if kind == PUT:
            responses.append(execute_put(write, asked))
        elif kind == RANGE:
            responses.append(write.range(asked.key, asked.range_end, range_options(asked)))
        elif kind == DELETE:
            responses.append(execute_delete(write, asked))
        elif kind == TXN:
            responses.append(execute(write, asked, path))
        else:
            responses.append(None)
    return TxnResult(succeeded, responses)


def apply_put(write: Write, request: PutLike, lease_exists: Callable[[int], bool]) -> PutResult:
    """Check and apply a single put.

    Raises EMPTY_KEY, LEASE_NOT_FOUND or KEY_NOT_FOUND before anything is written.
    """
    put = Put(request)
    _check_put_applies(write.reads, put, lease_exists)
    return execute_put(write, put)


def execute_put(write: Write, request: Put) -> PutResult:
    """Execute a put that has already been checked."""
    key, data, lease = request.key, request.value, request.lease
    if request.ignore_value or request.ignore_lease:
        # The key existed when the transaction was checked, but a delete to the last key in the same
        # transaction may have removed it (see `_check_writes`). Go's etcd panics then; here the put
        # uses an empty value and no lease.
        kv = write.get(key)
        old = KeyValue(key) if kv is None else decode_kv(kv)
        data = old.value if request.ignore_value else data
        lease = old.lease if request.ignore_lease else lease
    prev = write.put(key, data, lease)
    kv = write.kv(prev) if prev is not None and request.prev_kv else None
    return PutResult(kv, write.revision)


def execute_delete(write: Write, request: DeleteLike) -> DeleteResult:
    """Execute a delete, which cannot fail."""
    if not request.prev_kv:
        number = write.delete_all(request.key, request.range_end)
        return DeleteResult(number, [], write.revision)
    deleted = write.delete_range(request.key, request.range_end)
    return DeleteResult(len(deleted), write.kvs(deleted), write.revision)


def range_options(request: RangeLike) -> RangeOptions:
    """Extract the options of a RangeRequest."""
    return RangeOptions(
        request.revision,
        request.limit,
        request.sort_order,
        request.sort_target,
        request.keys_only,
        request.count_only,
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    )
