"""A member that stays with a damaged log begins a new file, and takes a snapshot within it."""

from __future__ import annotations

from pathlib import Path

from corum.wal import WalCorrupt
from support.lone_node import Lone


def test_an_idle_member_writes_the_entry_that_its_snapshot_needs() -> None:
    left: list[Path] = []

    def leave_segment(path: Path) -> int:
        """The new file is ready at the second call."""
        left.append(path)
        return first if len(left) > 1 else 0

    member = Lone(leave_segment=leave_segment)
    member.turn(2_000)
    node, damaged = member.node, Path("0.wal")
    first = node.state.applied_index + 1
    node.damage.in_log = WalCorrupt(damaged, 8, "wal: crc mismatch")
    for _ in range(10):
        member.turn(100)
    assert left == [damaged, damaged]
    assert node.snapshotting.newest_index == node.state.applied_index == first
    reports = [line for line in member.lines if "damage" in line]
    assert reports == ["found damaged data; calls that need it fail", "the damage is gone"]
    assert (node.damage.stays, member.metrics.repairs.damaged.value) == (False, 0)
