"""Computes how much this member's disk can take before deletions or a compaction could fail.

The *headroom* is the free space of the file system and the file's free pages, less the log's next
segment. Deletions and compactions write before they free anything, so a *reserve* of the headroom
is kept for them. It is enough to delete in parts. The *spare* space is the rest.
"""

from __future__ import annotations

from typing import Final

from corum.common.values import MIB
from corum.server.core.context import NodeContext
from corum.server.core.deletion_budget import PAGE_BYTES, DeletionBudget
from corum.server.core.ports import DiskReading
from corum.server.core.space import NEARLY_FULL_PERCENT, UNLIMITED, Space
from corum.server.upkeep.compactions import (
    GROWTH_PARTS,
    HEADROOM_PARTS,
    REWRITE_BYTES_MAX,
    REWRITE_BYTES_MIN,
)

DELETION_BYTES_MAX: Final = 16 * MIB
LOG_RESERVE_BYTES: Final = 4 * MIB
"""For the entries of deletions, if the log has no space for another segment."""
UNDER_WAY_PARTS: Final = 8
UNDER_WAY_BYTES_MAX: Final = 16 * MIB
"""That fraction of the database, up to this, is kept for writes that other members admit.

Entries that wait to be applied also count up to this.
"""
COMMIT_ROWS_MIN: Final = 128
RELAXED_PERCENT: Final = 70


class DiskReserve:
    """Combines the last reading of the disk with the present state of the backend."""

    def __init__(self, context: NodeContext, space: Space, deletions: DeletionBudget) -> None:
        self._backend = context.backend
        self._state = context.state
        self._deletions = deletions
        self._space = space
        self._logger = context.ports.logger
        self._metrics = context.ports.metrics.mvcc
        self._reading: DiskReading | None = None
        self._is_pinned = False

    def update(self, reading: DiskReading | None) -> None:
        """Take a new reading. With None, the disk counts as unlimited."""
        backend = self._backend
        self._reading, self._is_pinned = reading, backend.is_pinned
        spare, needed = self.spare_bytes(), backend.size_in_use + self._reserve_bytes()
        headroom = self._headroom_bytes(reading) if reading else UNLIMITED
        self._space.disk_headroom_bytes = headroom
        self._state.commit_rows_max = max(headroom // HEADROOM_PARTS // PAGE_BYTES, COMMIT_ROWS_MIN)
        backend.reuses_at_once = spare < backend.size
        self._warn(100 * needed // (needed + max(spare, 0)), spare)
        self._metrics.disk_spare_bytes.set(spare)
        self._metrics.disk_data_capacity_bytes.set(
            self._capacity(reading) if reading else UNLIMITED
        )

    def spare_bytes(self) -> int:
        """Return the spare space, which is negative within the reserve."""
        reading, backend = self._reading, self._backend
        if reading is None:
            return UNLIMITED
        uncommitted = max(backend.uncommitted_bytes(), self._deletions.uncommitted_bytes())
        # On a nearly full disk, a follower acknowledges entries faster than it applies them.
        # Their estimate is high and ignores compactions. In full, it would refuse writes that fit.
        uncommitted += min(self._state.waiting_bytes, UNDER_WAY_BYTES_MAX)
        spare = self._headroom_bytes(reading) - self._reserve_bytes() - uncommitted
        if reading.log_left_bytes is None:
            return spare
        # A short log stops writes, but takes nothing from the database's headroom for deletions.
        return min(spare, max(reading.log_left_bytes - LOG_RESERVE_BYTES, -1))

    def deletion_bytes(self) -> int:
        """Return the part of the reserve that the last writes and then deletions may take."""
        under_way = min(self._backend.size_in_use // UNDER_WAY_PARTS, UNDER_WAY_BYTES_MAX)
        return under_way + min(self._deletions.all_keys_bytes(), DELETION_BYTES_MAX)

    def _reserve_bytes(self) -> int:
        commit = min(max(self._backend.size // GROWTH_PARTS, REWRITE_BYTES_MIN), REWRITE_BYTES_MAX)
        return self.deletion_bytes() + HEADROOM_PARTS * commit

    def _headroom_bytes(self, reading: DiskReading) -> int:
        backend = self._backend
        taken = backend.size if self._is_pinned else backend.size_in_use
        if backend.size > reading.log_claim_bytes:  # a smaller store may never need that segment
            taken += reading.log_claim_bytes
        return reading.database_bytes - taken

    def _capacity(self, reading: DiskReading) -> int:
        """Estimate the data at which the spare space ends, if new data resembles the present."""
        backend = self._backend
        headroom = reading.database_bytes - reading.log_claim_bytes
        headroom = min(headroom - backend.size_in_use - self._reserve_bytes(), self.spare_bytes())
        # Only the reserve of a small store grows with its data.
        growing = self.deletion_bytes() if headroom < DELETION_BYTES_MAX else 0
        taken = backend.size_in_use + growing
        # The fixed pages of an almost empty file say nothing about its growth.
        damping = MIB // 4
        more = max(headroom, 0) * (backend.data_bytes + damping) // (taken + damping)
        return backend.data_bytes + more

    def _warn(self, percent: int, spare_bytes: int) -> None:
        space = self._space
        if percent < RELAXED_PERCENT:
            space.is_disk_nearly_full = False
        elif percent >= NEARLY_FULL_PERCENT and not space.is_disk_nearly_full:
            space.is_disk_nearly_full = True
            self._logger(
                "warn",
                "the disk is nearly full; NOSPACE is raised when no majority has space",
                **{"spare-bytes": spare_bytes, "reserve-bytes": self._reserve_bytes()},
                remedy="free space on the disk, or delete keys and compact the history",
            )
