"""Keeps a deletion out of the log if a majority of the disks could not store it.

A deletion writes tombstones, and only a compaction frees anything. A committed deletion that does
not fit would block that compaction until someone enlarges the disks.

Only clients' requests are checked. A lease expires on time whatever that writes, because programs
rely on its end for their locks.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from corum import errors
from corum.backend import BackendCorrupt
from corum.common.values import LeaseId
from corum.mvcc.counts import Uncounted
from corum.mvcc.cursor import bounds
from corum.pb.codec.requests import Delete, Plan, Step
from corum.server.core.callers import Postponed
from corum.server.core.context import NodeContext
from corum.server.core.proposals import Proposals
from corum.server.core.space import UNLIMITED
from corum.server.core.stores import Stores

KEY_BYTES: Final = 196
"""What deleting a key writes, apart from copies of its name."""
PAGE_BYTES: Final = 4_096
"""A commit copies a page for each index row that has no changed neighbour."""
FEW_KEYS: Final = 100
"""So many keys can always be deleted after a compaction, which permits the next compaction."""
TOO_LARGE: Final = (
    f"{errors.NO_SPACE.text}: the disks have no space for this deletion; "
    "delete the keys in parts, and compact after each part"
)


class StillCounting(Postponed):
    """The keys of a range take more than one turn to count."""


class _Tally:
    """Adds up numbers that count until their deadlines."""

    def __init__(self) -> None:
        self.total = 0
        self._numbers: deque[tuple[int, int]] = deque()

    def add(self, number: int, deadline_ns: int) -> None:
        self._numbers.append((number, deadline_ns))
        self.total += number

    def forget(self, before_ns: int) -> None:
        while self._numbers and self._numbers[0][1] < before_ns:
            self.total -= self._numbers.popleft()[0]


class DeletionBudget:
    """Estimates what deletions write, and admits those that fit."""

    def __init__(self, context: NodeContext, stores: Stores, proposals: Proposals) -> None:
        self._state = context.state
        self._backend = context.backend
        self._out = context.out
        self._store = stores.kv
        self._lessor = stores.lessor
        self._proposals = proposals
        self._headroom_bytes = UNLIMITED
        self._dead_keys = 0
        self._under_way = _Tally()
        """The keys of admitted deletions that may not be applied yet."""
        self._places = _Tally()
        """The separate places of recent deletions in the index. A full page splits at each, as
        after a defragmentation, and the disks report that only after their next commit."""
        self.is_limited = False
        """Whether any deletion could be too large."""

    def update(self, headroom_bytes: int, dead_keys: int) -> None:
        """Deletions had this headroom when the store had so many `dead_keys`."""
        self._headroom_bytes, self._dead_keys = headroom_bytes, dead_keys
        self.is_limited = headroom_bytes < self.all_keys_bytes()

    @property
    def dead_keys(self) -> int:
        """The deleted keys that no compaction has removed yet."""
        return self._store.reads.dead

    def all_keys_bytes(self) -> int:
        return self._store.keys_total * self._key_bytes()

    def uncommitted_bytes(self) -> int:
        """Estimate what the applied deletions will add to the file."""
        return max(self.dead_keys - self._backend.index_sizes.dead_keys, 0) * self._key_bytes()

    def admit(self, request: Delete | Plan) -> None:
        """Raise EtcdError if the request's deletions do not fit. Raises StillCounting."""
        try:
            keys, size_bytes, places = self._measure(request)
        except Uncounted:
            raise StillCounting(errors.TIMEOUT.code, errors.TIMEOUT.text) from None
        except BackendCorrupt:
            raise errors.EtcdError(self._out.damage_code, errors.DAMAGED_TEXT) from None
        self._take(keys, size_bytes, places)

    def admit_revocation(self, lease: LeaseId) -> None:
        """Raise EtcdError if the deletion of the lease's keys does not fit."""
        if self.is_limited and lease in self._lessor:
            keys = self._lessor.attached(lease)
            self._take(len(keys), len(keys) * self._key_bytes(next(iter(keys), b"")), len(keys))

    def _key_bytes(self, sample: bytes = b"") -> int:
        """A deletion writes two tombstones, and a longer index row, whose page may split in two.

        `sample` is the name of one of the deleted keys.
        """
        in_index = max(self._backend.index_sizes.name_bytes, len(sample))
        in_tombstone = max(in_index // 2, len(sample)) if sample else in_index
        return KEY_BYTES + 2 * (in_tombstone + in_index)

    def _measure(self, step: Step) -> tuple[int, int, int]:
        """Return the keys, their cost and their places. A transaction's larger branch counts."""
        if isinstance(step, Plan):
            return max(self._measure_all(step.success), self._measure_all(step.failure))
        if not isinstance(step, Delete):
            return 0, 0, 0
        if not step.range_end:
            return 1, self._key_bytes(step.key), 1
        reads, (start, end) = self._store.reads, bounds(step.key, step.range_end)
        keys = reads.count(start, end, 0, reads.thresholds.inline_keys_max)
        if not keys:
            return 0, 0, 0
        first, _ = reads.index.current.range(start, end, 1)[0]
        return keys, keys * self._key_bytes(first), 1

    def _measure_all(self, steps: list[Step]) -> tuple[int, int, int]:
        found = [self._measure(step) for step in steps]
        keys, size_bytes, places = (sum(each[column] for each in found) for column in range(3))
        return keys, size_bytes, places

    def _take(self, keys: int, size_bytes: int, places: int) -> None:
        if not keys:
            return
        self._forget_applied()
        self._places.forget(self._state.now_ns)
        store, index, under_way = self._store, self._backend.index_sizes, self._under_way.total
        size_bytes += min((self._places.total + places) * PAGE_BYTES, index.current_bytes)
        # The index of leased keys is not in the order of their names.
        size_bytes += min(keys * PAGE_BYTES, index.leased_bytes)
        taken = (self.dead_keys - self._dead_keys + under_way) * self._key_bytes()
        fits = taken + min(size_bytes, self.all_keys_bytes()) <= self._headroom_bytes
        since_compaction = min(self.dead_keys, store.revision - store.compacted)
        if not fits and since_compaction + under_way + keys > FEW_KEYS:
            raise errors.EtcdError(errors.RESOURCE_EXHAUSTED, TOO_LARGE)
        deadline_ns = self._state.now_ns + self._proposals.timeout_ns
        self._under_way.add(keys, deadline_ns)
        self._places.add(places, deadline_ns)

    def _forget_applied(self) -> None:
        """Forget the deletions that are older than every unfinished proposal, or have timed out."""
        before_ns = self._state.now_ns
        if self._state.apply_gap <= 0:
            oldest = next(iter(self._proposals.waiting.values()), None)
            before_ns = oldest.deadline_ns if oldest else before_ns + self._proposals.timeout_ns
        self._under_way.forget(before_ns)
