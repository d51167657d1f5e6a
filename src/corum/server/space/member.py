"""How much one member's disk can take before a deletion or a compaction could fail.

Deletions and compactions write before they free anything. The rules keep these invariants:

- Writes take only the spare space, so the reserve is left when the alarm comes.
- No commit rewrites more than a quarter of the headroom, unless it is of the smallest size.
"""

from __future__ import annotations

from typing import Final

from corum.backend.backend import IndexSizes
from corum.common.values import MIB, value
from corum.server.space.deletions import key_bytes
from corum.server.space.sizes import (
    COMMIT_ROWS_MIN,
    PAGE_BYTES,
    REWRITE_BYTES_MIN,
    UNLIMITED,
    Sizes,
)

AMPLE_SEGMENTS: Final = 4
UNDER_WAY_PARTS: Final = 8
"""This fraction of the database is kept for writes that other members admit."""
HEADROOM_PARTS: Final = 4
"""One commit may rewrite this fraction of the headroom.

The pages that it frees can be reused two commits later, so the file grows by a few such parts.
"""
GROWTH_PARTS: Final = 250
"""Without headroom, a compaction's commit may still rewrite this fraction of the file."""


@value
class Volumes:
    """What a member finds on the file systems of its database and its log."""

    file_bytes: int
    free_bytes: int
    log_free_bytes: int
    is_shared: bool
    """Whether both are on one file system."""
    segment_bytes: int
    log_offset: int
    """The written part of the log's current segment."""
    has_old_segment: bool
    """Whether there is an older segment, which will be purged."""


@value
class DiskReading:
    """The space of a member's file systems at one moment."""

    database_bytes: int
    """The size that the database file could reach: its present one, plus the free space."""
    log_claim_bytes: int = 0
    """The part of that free space which the log needs for its next segment."""
    log_left_bytes: int | None = None
    """The unwritten part of the log's current segment, if there is no space for another."""


@value
class Usage:
    """What the store takes at one moment."""

    file_bytes: int
    used_bytes: int
    """The file's pages that are not free."""
    is_pinned: bool
    """Whether a reader keeps the free pages from being reused."""
    data_bytes: int
    uncommitted_bytes: int
    """The backend's estimate of what the applied entries will add to the file."""
    waiting_bytes: int
    """An estimate of what the entries that are not applied yet will add."""
    keys: int
    dead_keys: int
    """The deleted keys that no compaction has removed yet."""
    index: IndexSizes


@value
class OwnLimits:
    """The defaults are those of a disk without limit."""

    headroom_bytes: int = UNLIMITED
    reserve_bytes: int = 0
    spare_bytes: int = UNLIMITED
    commit_rows_max: int = UNLIMITED
    """The index rows that one commit may write, because the disk has space for their pages."""
    reuses_at_once: bool = False
    """Whether a commit takes an extra sync, so that it can reuse the pages of the one before."""
    used_percent: int = 0
    capacity_bytes: int = UNLIMITED
    """The data at which the spare space ends, if new data resembles the present."""


def must_purge_log(volumes: Volumes) -> bool:
    """Whether old log files take space that the next writes or deletions could need."""
    file_bytes = volumes.file_bytes if volumes.is_shared else 0
    return volumes.log_free_bytes < AMPLE_SEGMENTS * volumes.segment_bytes + 2 * file_bytes


def reading_of(volumes: Volumes) -> DiskReading:
    database_bytes, segment_bytes = volumes.file_bytes + volumes.free_bytes, volumes.segment_bytes
    if volumes.log_free_bytes < segment_bytes:
        left_bytes = segment_bytes - volumes.log_offset
        is_switching = left_bytes <= 0  # to a new segment
        return DiskReading(database_bytes, 0, segment_bytes if is_switching else left_bytes)
    has_claim = volumes.is_shared and not volumes.has_old_segment  # which gives its space back
    return DiskReading(database_bytes, segment_bytes if has_claim else 0)


def own_limits(reading: DiskReading, usage: Usage, sizes: Sizes) -> OwnLimits:
    headroom = _headroom_bytes(reading, usage)
    reserve = deletion_reserve_bytes(usage, sizes) + _compaction_reserve_bytes(usage, sizes)
    # On a nearly full disk, a follower acknowledges entries faster than it applies them.
    # Their estimate is high and ignores compactions. In full, it would refuse writes that fit.
    waiting = min(usage.waiting_bytes, sizes.under_way_bytes_max)
    spare = headroom - reserve - _uncommitted_bytes(usage) - waiting
    if reading.log_left_bytes is not None:
        # A short log stops writes, but takes nothing from the budget of deletions.
        spare = min(spare, max(reading.log_left_bytes - sizes.log_reserve_bytes, -1))
    needed = usage.used_bytes + reserve
    return OwnLimits(
        headroom_bytes=headroom,
        reserve_bytes=reserve,
        spare_bytes=spare,
        commit_rows_max=max(headroom // HEADROOM_PARTS // PAGE_BYTES, COMMIT_ROWS_MIN),
        reuses_at_once=spare < usage.file_bytes,
        used_percent=100 * needed // (needed + max(spare, 0)),
        capacity_bytes=_capacity_bytes(reading, usage, sizes, reserve, spare),
    )


def deletion_reserve_bytes(usage: Usage, sizes: Sizes) -> int:
    """Return the part of the reserve that the last writes and then deletions may take."""
    under_way = min(usage.used_bytes // UNDER_WAY_PARTS, sizes.under_way_bytes_max)
    return under_way + min(usage.keys * key_bytes(usage.index), sizes.deletion_bytes_max)


def rewrite_bytes(file_bytes: int, headroom_bytes: int, sizes: Sizes) -> int:
    """Return how much one commit of a compaction may rewrite."""
    wanted = max(REWRITE_BYTES_MIN, file_bytes // GROWTH_PARTS, headroom_bytes // HEADROOM_PARTS)
    return min(wanted, sizes.rewrite_bytes_max)


def _compaction_reserve_bytes(usage: Usage, sizes: Sizes) -> int:
    return HEADROOM_PARTS * rewrite_bytes(usage.file_bytes, 0, sizes)


def _uncommitted_bytes(usage: Usage) -> int:
    """The backend's estimate is too low for deletions."""
    deleted = usage.dead_keys - usage.index.dead_keys
    return max(usage.uncommitted_bytes, deleted * key_bytes(usage.index))


def _headroom_bytes(reading: DiskReading, usage: Usage) -> int:
    taken = usage.file_bytes if usage.is_pinned else usage.used_bytes
    if usage.file_bytes > reading.log_claim_bytes:  # a smaller store may never need that segment
        taken += reading.log_claim_bytes
    return reading.database_bytes - taken


def _capacity_bytes(
    reading: DiskReading, usage: Usage, sizes: Sizes, reserve: int, spare: int
) -> int:
    left = min(reading.database_bytes - reading.log_claim_bytes - usage.used_bytes - reserve, spare)
    # Only the reserve of a small store grows with its data.
    growing = deletion_reserve_bytes(usage, sizes) if left < sizes.deletion_bytes_max else 0
    taken = usage.used_bytes + growing
    # The fixed pages of an almost empty file say nothing about its growth.
    damping = MIB // 4
    return usage.data_bytes + max(left, 0) * (usage.data_bytes + damping) // (taken + damping)
