"""Runs on small disks: one for each way in which a cluster could stop for good, and some seeds."""

from __future__ import annotations

import pytest

from corum.common.values import KIB, MIB
from corum.sim.environment.world import Violation
from corum.sim.space_simulation import SpaceSimulation, Story
from corum.sim.workloads.filling import Habits
from support.systems import needs_posix

pytestmark = [pytest.mark.slow, needs_posix]

STORIES = {
    "expiry": Story(("leased long",), (5 * MIB,)),
    "expiry_splits_every_page": Story(
        ("leased in order",), (5 * MIB // 2,), habits=Habits(open_leases=64)
    ),
    "slow_followers": Story(("medium",), (30 * MIB, 4 * MIB, 4 * MIB), commit_ms=(0, 900, 900)),
    "slow_followers_hold_an_old_segment": Story(
        ("large",), (27_000 * KIB, 3_000 * KIB, 3_000 * KIB), True, (0, 900, 900), writers=3
    ),
    "other_file_takes_the_claim": Story(("long",), (5_400 * KIB,), holds_log=True, other_share=0.4),
    "deletions_after_a_full_log": Story(
        ("long",), (4 * MIB,), holds_log=True, other_share=0.4, deletes_singly=True
    ),
    "locks_beside_another_file": Story(("large",), (2 * MIB,), other_share=0.9),
}


def enlargements(simulation: SpaceSimulation) -> list[str]:
    return [name for name in simulation.world.counts if name.startswith("disks enlarged")]


@pytest.mark.parametrize("name", STORIES)
def test_a_full_disk_never_ends_a_cluster(name: str) -> None:
    simulation = SpaceSimulation(1, story=STORIES[name])
    simulation.run()
    assert simulation.world.counts["alarms"]
    assert not enlargements(simulation)


@pytest.mark.parametrize(
    ("holds_log", "reason"), [(False, "a commit that keeps failing"), (True, "the log")]
)
def test_leases_that_end_behind_a_blocked_commit_need_a_larger_disk(
    holds_log: bool, reason: str
) -> None:
    """This is a known limit. With that disk, the cluster keeps all its promises."""
    habits = Habits(open_leases=8)
    story = Story(("leased long",), (4 * MIB,), holds_log, habits=habits, other_share=0.9)
    simulation = SpaceSimulation(1, story=story)
    simulation.run()
    assert enlargements(simulation) == [f"disks enlarged for {reason}"]


def test_slow_followers_can_fill_their_disks_with_long_random_names() -> None:
    """This is a known limit. The smallest commit copies more pages than the reserve covers."""
    story = Story(("long",), (30 * MIB, 4 * MIB, 4 * MIB), commit_ms=(0, 900, 900))
    with pytest.raises(Violation, match="has filled the disks"):
        SpaceSimulation(1, story=story).run()


def test_the_promises_about_space_hold_for_any_seed(long: bool) -> None:
    for seed in range(1, 41 if long else 4):
        SpaceSimulation(seed).run()


def test_a_seed_gives_the_same_run_on_real_files() -> None:
    runs = [SpaceSimulation(1, story=Story(("large",), (2 * MIB,))) for _ in range(2)]
    for each in runs:
        each.run()
    assert runs[0].world.trace_hash == runs[1].world.trace_hash
