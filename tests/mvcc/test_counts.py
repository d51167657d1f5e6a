"""Range counts match a sorted list across segment splits, merges and counting by workers."""

from __future__ import annotations

from bisect import bisect_left

import pytest
from hypothesis import given
from hypothesis import strategies as st

from corum.backend.thresholds import Thresholds
from corum.mvcc.counts import KeyCounts, OverBudget

NUMBERS = st.integers(0, 60)


class Keys:
    """Sorted keys that record how many rows were read to count them."""

    def __init__(self, *keys: bytes) -> None:
        self.keys = sorted(keys)
        self.walked = 0

    def walk(self, start: bytes, end: bytes | None, rows: int) -> tuple[int, bytes | None]:
        low = bisect_left(self.keys, start)
        high = len(self.keys) if end is None else bisect_left(self.keys, end)
        upto = max(low, min(high, low + rows))
        self.walked += upto - low
        return upto - low, self.keys[upto - 1] + b"\0" if upto - low == rows else None

    def count(self, counts: KeyCounts, start: bytes, end: bytes | None, budget: int = 0) -> int:
        live = len(self.keys)
        return counts.count(start, end, self.walk, live=live, dead=0, budget=budget)

    def change(self, counts: KeyCounts, keys: list[bytes], by: int) -> None:
        changed = [key for key in keys if (key in self.keys) == (by < 0)]
        self.keys = sorted(set(self.keys) ^ set(changed))
        if counts:
            counts.changed(changed, by)


LIMITS = Thresholds(segment_rows=4, spare_segments=2, journal_keys_max=40)


def name(number: int) -> bytes:
    return b"%02d" % number


STEPS = st.one_of(
    st.tuples(st.just("create"), st.sets(NUMBERS, min_size=1)),
    st.tuples(st.just("delete"), st.sets(NUMBERS, min_size=1)),
    st.tuples(st.just("count"), NUMBERS, NUMBERS | st.none()),
    st.tuples(st.just("lend"), NUMBERS, NUMBERS | st.none()),
    st.tuples(st.just("take back"), st.booleans()),
)


@given(st.lists(STEPS, max_size=30))
def test_counts_are_exact(steps: list[tuple]) -> None:
    """The loop and a worker both count correctly while keys are created and deleted."""
    keys, counts = Keys(), KeyCounts(LIMITS)
    lent: list[KeyCounts] = []
    for step, *args in steps:
        if step in ("create", "delete"):
            chosen = sorted(map(name, args[0]))
            keys.change(counts, chosen, 1 if step == "create" else -1)
        elif step == "take back":
            if lent:
                counts.merge_worker_copy(lent.pop(0), failed=args[0])
        else:
            start, end = name(args[0]), None if args[1] is None else name(args[1])
            inside = [key for key in keys.keys if start <= key and (end is None or key < end)]
            counter = counts
            if step == "lend":
                counter = counts.lend()
                lent.append(counter)
            assert keys.count(counter, start, end) == len(inside)


def test_later_counts_scan_at_most_two_segments() -> None:
    """After the first count any other looks at the rows of two segments only."""
    keys, counts = Keys(*map(name, range(90))), KeyCounts(LIMITS)
    assert not counts
    assert keys.count(counts, b"05", b"85") == 80
    assert counts
    keys.walked = 0
    assert keys.count(counts, b"06", b"81") == 75
    assert keys.walked <= 2 * 2 * LIMITS.segment_rows


def test_a_count_over_its_row_budget_fails_cleanly() -> None:
    """The count raises OverBudget and leaves no segment half split."""
    keys, counts = Keys(*map(name, range(90))), KeyCounts(LIMITS)
    with pytest.raises(OverBudget):
        keys.count(counts, b"05", b"85", budget=20)
    assert not counts
    assert keys.walked <= 2 * LIMITS.segment_rows + 20 + 2 * LIMITS.segment_rows


def test_a_journal_overflow_discards_a_workers_counts() -> None:
    """The journal of later changes is bounded, and the worker's counts are useless without it."""
    keys, counts = Keys(*map(name, range(50))), KeyCounts(LIMITS)
    copy = counts.lend()
    assert keys.count(copy, b"01", b"45") == 44
    keys.change(counts, list(map(name, range(50, 95))), 1)
    assert not counts
    counts.merge_worker_copy(copy, failed=False)
    assert not counts
    assert keys.count(counts, b"01", b"60") == 59
