"""What a deletion writes, and whether the disks can take it.

The rules keep these invariants:

- Deletions stay within the budget, so the compaction that frees their space has its reserve.
- `FEW_KEYS` more are admitted once the budget has ended, and again after each compaction. So a
  program can release a lock, and an operator can always go on.
- The end of a leased key is never refused, because `member` reserves for it.
"""

from __future__ import annotations

from typing import Final

from corum.backend.backend import IndexSizes
from corum.common.values import value
from corum.server.space.sizes import FEW_KEYS, PAGE_BYTES

KEY_BYTES: Final = 196
"""What deleting a key writes, apart from copies of its name."""


@value
class Deletion:
    """The keys that one request deletes."""

    keys: int = 0
    rows_bytes: int = 0
    places: int = 0
    """The number of separate ranges. A full page of the index splits at each."""


@value
class Earlier:
    """The deletions that were admitted before."""

    unreported_keys: int
    """Those that the budget does not include."""
    recent_places: int
    """The places whose splits the disks may not have reported."""


@value
class Excess:
    """The store's numbers at the first deletion that did not fit."""

    dead_keys: int
    compacted: int

    def permits(self, dead_keys: int) -> bool:
        return dead_keys - self.dead_keys <= FEW_KEYS


def key_bytes(index: IndexSizes, sample: bytes = b"") -> int:
    """A deletion writes two tombstones, and a longer index row, whose page may split in two.

    `sample` is the name of one of the deleted keys.
    """
    in_index = max(index.name_bytes, len(sample))
    in_tombstone = max(in_index // 2, len(sample)) if sample else in_index
    return KEY_BYTES + 2 * (in_tombstone + in_index)


def fits(
    deletion: Deletion, earlier: Earlier, budget_bytes: int, keys_total: int, index: IndexSizes
) -> bool:
    cost = deletion.rows_bytes
    cost += min((earlier.recent_places + deletion.places) * PAGE_BYTES, index.current_bytes)
    per_key = key_bytes(index)
    return earlier.unreported_keys * per_key + min(cost, keys_total * per_key) <= budget_bytes


def excess_of(before: Excess | None, dead_keys: int, compacted: int) -> Excess:
    """Return the point from which deletions count against `FEW_KEYS`."""
    if before is None or before.compacted != compacted:
        return Excess(dead_keys, compacted)
    return Excess(min(before.dead_keys, dead_keys), compacted)
