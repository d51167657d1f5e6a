"""The tick that watches the quota: warnings, defragmentations, and the end of NOSPACE."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from corum.server.upkeep.space_recovery import PAUSE_NS, SpaceRecovery
from support.stage import ME, Stage, taken

pytestmark = pytest.mark.interpreted


def watched(*alarmed: int, enabled: bool = True) -> tuple[Stage, SpaceRecovery, Mock]:
    """The mock stands for all collaborators. The quota is 100 bytes."""
    stage = Stage(recovers_space=enabled)
    stage.backend = parts = Mock(quota_bytes=100, used_bytes=50, is_full=False, active=False)
    parts.advises_defragmenting.return_value = False
    parts.no_space = bool(alarmed)
    parts.get = lambda member, kind: [(one, kind) for one in alarmed if member in (0, one)]
    return stage, SpaceRecovery(stage, *[parts] * 5), parts


def test_a_warning_is_repeated_only_after_usage_fell_five_points_below_its_level() -> None:
    stage, part, parts = watched()
    story = [(79.5, 0), (80, 80), (75, 0), (80, 0), (74, 0), (89, 80), (90, 90), (85, 0), (90, 0)]
    for parts.used_bytes, level in [*story, (84, 0), (99, 90)]:
        stage.tick(part, 0)
        assert stage.said() == [f"the database uses {level} % of its quota"] * bool(level)
    assert (stage.fields["used-bytes"], stage.fields["quota-bytes"]) == (99, 100)
    assert parts.measure.call_count == parts.expire_views.call_count == len(story) + 2


def test_without_a_quota_nothing_is_ever_too_much() -> None:
    stage, part, parts = watched(ME)
    parts.quota_bytes = 0
    stage.tick(part, 0)
    assert (stage.said()[1:], taken(parts.end_no_space)) == ([], [(ME,)])


def test_the_alarm_ends_after_a_pause_below_ninety_per_cent_and_one_at_a_time() -> None:
    stage, part, parts = watched(2, ME, 9)
    stage.members.removed.add(9)
    parts.used_bytes = 90
    stage.tick(part, 5)
    parts.used_bytes = 89
    for now_ns, ends in ((PAUSE_NS + 4, 0), (PAUSE_NS + 5, 1), (2 * PAUSE_NS + 4, 0)):
        stage.said()
        stage.tick(part, now_ns)
        assert taken(parts.end_no_space) == [(ME,)] * ends
        assert stage.said() == ["there is space again: ending the alarm NOSPACE"] * ends


@pytest.mark.parametrize(
    "obstacle", ["", "leader", "is_leader", "log_full", "backend_full", "stopping", "commit", "off"]
)
def test_only_a_leader_that_can_write_ends_the_alarm_of_a_removed_member(obstacle: str) -> None:
    stage, part, parts = watched(9, enabled=obstacle != "off")
    stage.members.removed.add(9)
    parts.is_full = obstacle == "commit"
    stage.set(**{obstacle: 0 if "leader" in obstacle else True}).tick(part, 0)
    assert taken(parts.end_no_space) == [(9,)] * (not obstacle)


def test_a_nearly_full_member_asks_for_the_space_that_damage_holds() -> None:
    stage, part, parts = watched()
    for parts.used_bytes in (79, 80):
        stage.tick(part, 0)
    ((done,),) = taken(parts.reclaim)
    stage.said()
    done(None)
    done(OSError("no space"))
    assert stage.said() == [
        "defragmented the damaged database to stay within the quota",
        "failed to defragment the damaged database",
    ]


@pytest.mark.parametrize(("enabled", "active"), [(True, False), (True, True), (False, False)])
def test_scattered_pages_start_one_defragmentation_if_that_is_on(
    enabled: bool, active: bool
) -> None:
    stage, part, parts = watched(enabled=enabled)
    parts.active, parts.advises_defragmenting.return_value = active, True
    stage.tick(part, 0)
    for (done,) in taken(parts.start):
        done(None)
        done(OSError("no space"))
    assert stage.said() == [
        "defragmenting, because scattered free pages slow commits down",
        "finished defragmenting",
        "failed to defragment",
    ] * (enabled and not active)


def test_the_pause_begins_with_the_alarm() -> None:
    stage, part, parts = watched(ME)
    for parts.no_space in (False, True):
        stage.tick(part, PAUSE_NS)
    assert not parts.end_no_space.called
