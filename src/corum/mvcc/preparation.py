"""Does the long reads of a transaction in steps, before its first write.

The reads see the store as it was before the transaction, so they must allow for its earlier
operations. That is easy after deletions. After a put into a range that is deleted later, which
validation permits only for a range without an end, the remaining operations stay unprepared.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final, TypeAlias

from corum.common.steps import Steps
from corum.mvcc.cursor import bounds
from corum.mvcc.deletion import Deletion
from corum.mvcc.index import DEAD
from corum.mvcc.store import Store
from corum.pb.codec.requests import Delete, Plan, Put, Range

OVERLAYS_MAX: Final = 4
"""Limit on the overlays of one transaction."""
_CHECKS_PER_KEY: Final = 16  # comparing this many ranges takes as long as deleting a key

Operation: TypeAlias = Range | Put | Delete
Span: TypeAlias = tuple[bytes, bytes | None]


def has_ranges(plan: Plan) -> bool:
    """Whether any comparison or operation concerns a range, and so any number of keys."""
    for compare in plan.compares:
        if compare.range_end:
            return True
    for steps in (plan.success, plan.failure):
        for step in steps:
            if isinstance(step, Plan):
                if has_ranges(step):
                    return True
            elif not isinstance(step, Put) and step is not None and step.range_end:
                return True
    return False


def operations_of(plan: Plan, path: Iterator[bool]) -> list[Operation]:
    """Return the operations of the chosen branches, in order."""
    found: list[Operation] = []
    for step in plan.success if next(path) else plan.failure:
        if isinstance(step, Plan):
            found += operations_of(step, path)
        elif step is not None:
            found.append(step)
    return found


class Preparation:
    """What a transaction's operations will find. `Write` uses it in the same order."""

    def __init__(self, store: Store, *, is_awaited: bool) -> None:
        """Unless the answer `is_awaited`, nothing is read for it."""
        self._store = store
        self._is_awaited = is_awaited
        self._sub = 0
        self._overlays = 0
        self._put: list[bytes] = []
        self._deleted: set[bytes] = set()
        self._deleted_spans: list[Span] = []
        self.deletions: list[Deletion] = []

    def prepare(self, operations: list[Operation]) -> Steps[None]:
        work = 0
        for operation in operations:
            if work >= self._store.thresholds.chunk_keys:
                work = 0
                yield
            if isinstance(operation, Put):
                self._put.append(operation.key)
                self._sub += 1
            elif isinstance(operation, Delete):
                span = bounds(operation.key, operation.range_end)
                if any(_holds(span, key) for key in self._put):
                    return
                work += 1 + (len(self._put) + len(self._deleted_spans)) // _CHECKS_PER_KEY
                if operation.range_end:
                    yield from self._delete_range(operation, span)
                    work += len(self.deletions[-1].keys)
                else:
                    self._delete_key(operation.key)

    def _delete_key(self, key: bytes) -> None:
        record = self._store.reads.index.get(key)
        is_gone = key in self._deleted or any(_holds(span, key) for span in self._deleted_spans)
        if record is not None and not record[DEAD] and not is_gone:
            self._deleted.add(key)
            self._sub += 1

    def _delete_range(self, request: Delete, span: Span) -> Steps[None]:
        store = self._store
        may_overlay = store.backend.takes_overlay and self._overlays < OVERLAYS_MAX
        deletion = Deletion(store.reads, store.buckets, self._sub, may_overlay=may_overlay)
        yield from deletion.find_range(
            request.key,
            request.range_end,
            with_previous=request.prev_kv and self._is_awaited,
            is_gone=self._gone_from(span),
        )
        self.deletions.append(deletion)
        self._deleted_spans.append(span)
        self._overlays += deletion.is_overlay
        self._sub += len(deletion.keys)

    def _gone_from(self, span: Span) -> Callable[[bytes], bool] | None:
        """Return a test for the keys of `span` that earlier operations delete, if there are any."""
        keys, spans = self._deleted, [one for one in self._deleted_spans if _overlap(one, span)]
        if not keys and not spans:
            return None
        return lambda key: key in keys or any(_holds(one, key) for one in spans)


def _holds(span: Span, key: bytes) -> bool:
    start, end = span
    return start <= key and (end is None or key < end)


def _overlap(one: Span, other: Span) -> bool:
    return _holds(one, other[0]) or _holds(other, one[0])
