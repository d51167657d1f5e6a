"""Counts the live keys in a range without walking it.

Even a limited range response reports the total number of keys in the range, and paging clients ask
for it repeatedly. So the key space is split into segments of about 128 index rows, each with its
number of live keys. A count sums the whole segments and scans the partial ones at both ends.
Counting is lazy: at first the whole key space is one segment, and a segment is split when a count
that ends in it would scan too many rows. Writes keep the numbers up to date. A segment takes about
100 bytes, and the number of rows bounds the number of segments.

Owned by the loop. A worker counts on a copy, which `merge_worker_copy` takes back.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Sequence
from itertools import chain

from corum.backend.thresholds import Thresholds

Walk = Callable[[bytes, bytes | None, int], tuple[int, bytes | None]]
"""A function (start, end, rows) that counts the live keys in about `rows` index rows.

It returns the count and the key to continue at.
"""


class OverBudget(Exception):
    """Signals that a read has too many keys for the loop."""


class KeyCounts:
    """The number of live keys in each segment of the key space."""

    __slots__ = ("_fences", "_has_cut", "_journal", "_journaled", "_lent", "_live", "_thresholds")

    def __init__(self, thresholds: Thresholds) -> None:
        self._thresholds = thresholds
        self._fences: list[bytes] = [b""]  # where each segment begins
        self._live: list[int] = [0]  # not updated while there is only one segment
        self._has_cut = False
        self._lent: KeyCounts | None = None
        # Changes since a copy was lent to a worker.
        self._journal: list[tuple[Sequence[bytes], int]] = []
        self._journaled = 0

    def __bool__(self) -> bool:
        """Whether writes must call `changed`."""
        return len(self._fences) > 1 or self._lent is not None

    def changed(self, keys: Sequence[bytes], by: int) -> None:
        """Record that these sorted keys were created (`by` is 1) or deleted (`by` is -1)."""
        if self._lent is not None:
            self._journal.append((keys, by))
            self._journaled += len(keys)
            if self._journaled > self._thresholds.journal_keys_max:
                self._lent, self._journal, self._journaled = None, [], 0
        fences, live = self._fences, self._live
        at = 0
        while at < len(keys):
            segment = bisect_right(fences, keys[at])
            upto = bisect_left(keys, fences[segment], at) if segment < len(fences) else len(keys)
            live[segment - 1] += by * (upto - at)
            at = upto

    def count(
        self, start: bytes, end: bytes | None, walk: Walk, *, live: int, dead: int, budget: int
    ) -> int:
        """Count the live keys in [start, end). `live` and `dead` are the whole index's totals.

        With `budget`, raises OverBudget rather than walk over more than about that many rows.
        """
        if end is not None and end <= start:
            return 0
        if len(self._fences) == 1:
            self._live[0] = live
        segments_max = (
            self._thresholds.spare_segments + 4 * (live + dead) // self._thresholds.segment_rows
        )
        while True:
            number, too_big = self._sum(start, end, walk, segments_max)
            if too_big is None:
                return number
            if len(self._fences) > segments_max:
                self._join()
            self._cut(bisect_right(self._fences, too_big) - 1, walk, budget)

    def _sum(
        self, start: bytes, end: bytes | None, walk: Walk, segments_max: int
    ) -> tuple[int, bytes | None]:
        """Return (count, None), or (0, the start of a segment that must be split first)."""
        fences, live = self._fences, self._live
        low = bisect_right(fences, start) - 1
        high = len(fences) if end is None else bisect_left(fences, end)
        number = sum(live[low:high])
        rows_max = 2 * self._thresholds.segment_rows  # a segment with more rows is divided
        if high - low > 1 and fences[low] != start:
            found, rest = walk(start, fences[low + 1], rows_max)
            if rest is not None:
                return 0, fences[low]
            number += found - live[low]
        last = high - 1
        begins = fences[last]
        ends = high == len(fences) if end is None else fences[high : high + 1] == [end]
        if start > begins or not ends:
            found, rest = walk(max(start, begins), end, rows_max)
            if rest is not None:
                return 0, begins
            number += found - live[last]
            if end is not None and start <= begins and 1 < len(fences) < segments_max:
                # Most ranges end where a prefix ends. Start a segment there, so that the next count
                # with this end scans no partial segment.
                fences.insert(high, end)
                live.insert(high, live[last] - found)
                live[last] = found
        return number, None

    def _cut(self, segment: int, walk: Walk, budget: int) -> None:
        end = self._fences[segment + 1] if segment + 1 < len(self._fences) else None
        at: bytes | None = self._fences[segment]
        fences: list[bytes] = []
        live: list[int] = []
        while at is not None:
            if budget and len(fences) * self._thresholds.segment_rows > budget:
                raise OverBudget
            fences.append(at)
            found, at = walk(at, end, self._thresholds.segment_rows)
            live.append(found)
        known = self._live[segment]
        assert sum(live) == known, f"{sum(live)} live keys from {fences[0]!r} on, not {known}"
        self._fences[segment : segment + 1] = fences
        self._live[segment : segment + 1] = live
        self._has_cut = True

    def _join(self) -> None:
        """Merge neighbouring segments that deletions have left nearly empty."""
        fences, live = self._fences[:1], self._live[:1]
        for fence, number in zip(self._fences[1:], self._live[1:], strict=True):
            if live[-1] + number < self._thresholds.segment_rows // 2:
                live[-1] += number
            else:
                fences.append(fence)
                live.append(number)
        self._fences, self._live = fences, live

    # ---- counting in a worker

    def lend(self) -> KeyCounts:
        """Return a copy for a worker whose view was just made; see `merge_worker_copy`."""
        copy = KeyCounts(self._thresholds)
        copy._fences, copy._live = self._fences.copy(), self._live.copy()
        if self._lent is None:
            self._lent = copy
        return copy

    def merge_worker_copy(self, copy: KeyCounts, *, failed: bool) -> None:
        """Use the segments that a worker has counted, then replay the changes made meanwhile.

        Only the first of several copies that are out at once is used.
        """
        if copy is not self._lent:
            return
        journal, self._journal, self._journaled = self._journal, [], 0
        self._lent = None
        if copy._has_cut and not failed:
            self._fences, self._live = copy._fences, copy._live
            for by in (1, -1):
                self.changed(sorted(chain(*[keys for keys, sign in journal if sign == by])), by)
