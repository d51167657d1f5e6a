"""How long the loop may sleep, what a turn tells its tasks, and what a stop ends."""

from __future__ import annotations

from typing import Any
from unittest.mock import Mock

import pytest

from corum import errors
from corum.common.values import NS_PER_MS
from corum.server.core.tasks import NEVER
from corum.server.turn_loop import TurnLoop
from support.stage import Stage, taken

pytestmark = pytest.mark.interpreted


def looping() -> tuple[Stage, TurnLoop, Mock]:
    """Nothing is due. The mock has one child for each part."""
    stage, parts = Stage().set(previewed_index=0), Mock()
    parts.proposals.has_new = parts.driver.wants_turn = parts.ranges.wants_turn = False
    parts.driver.due_ns, parts.proposals.drop_all.return_value = NEVER, [Mock(call=7)]
    for part in (parts.reads, parts.before, parts.after):
        part.next_ns = lambda latest_ns: latest_ns
    stage.raft = parts.raft
    names = ("admission", "proposals", "reads", "driver", "ranges", "before", "after")
    return stage, TurnLoop(stage, *[getattr(parts, name) for name in names]), parts


@pytest.mark.parametrize("part", ["reads", "before", "after"])
def test_the_loop_sleeps_until_the_first_deadline_rounded_up(part: str) -> None:
    _, loop, parts = looping()
    getattr(parts, part).next_ns = lambda latest_ns: min(latest_ns, 5 * NS_PER_MS)
    times_ns = (0, NS_PER_MS - 1, NS_PER_MS, 5 * NS_PER_MS, 9 * NS_PER_MS)
    assert [loop.wait_ms(now_ns) for now_ns in times_ns] == [5, 5, 4, 0, 0]


@pytest.mark.parametrize(
    "work", ["proposals.has_new", "driver.wants_turn", "ranges.wants_turn", ""]
)
def test_work_that_is_left_or_an_unsent_answer_gets_the_next_turn_at_once(work: str) -> None:
    stage, loop, parts = looping()
    assert loop.wait_ms(0) > 0
    parts.configure_mock(**{work: True}) if work else stage.out.finish(7)
    assert loop.wait_ms(0) == 0


def test_tasks_hear_of_applied_entries_once_and_reads_overtake_only_waiting_ones() -> None:
    stage, loop, parts = looping()
    parts.proposals.has_new, parts.reads.begin_round.side_effect = True, [None, b"round", None]
    for now_ns, applied in enumerate((10, 11, 11)):
        loop.begin(now_ns)
        stage.set(applied_index=applied, previewed_index=11)
        loop.end()
    assert taken(parts.after.run) == [(0, False), (1, True), (2, False)]
    assert (taken(parts.reads.overtake), taken(parts.raft.read_index)) == ([(11,)], [(b"round",)])
    assert (parts.admission.is_current, parts.proposals.has_new) == (False, False)


def test_a_stop_answers_proposals_and_ends_everything_that_waits() -> None:
    stage, loop, parts = looping()
    owners: Any = stage.streams.owners
    owners[8] = parts.stream
    loop.stop()
    assert taken(stage.transport.fail) == [([(7, errors.STOPPED.code, errors.STOPPED.text)],)]
    ended = (parts.driver.abandon, parts.admission.stop, parts.stream.stopped)
    assert (stage.state.stopping, [one.call_count for one in ended]) == (True, [1, 1, 1])
