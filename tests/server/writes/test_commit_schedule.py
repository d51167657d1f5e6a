"""When a commit is due, and when proposals wait for one, at the exact limits."""

from __future__ import annotations

from typing import Any
from unittest.mock import Mock

import pytest

from corum.backend import BackendFull
from corum.server.inbox import BackPressure
from corum.server.writes import backend_commits as limits
from corum.server.writes.backend_commits import Commits
from support.stage import SECOND, Stage, taken

pytestmark = pytest.mark.interpreted


class Committing(Stage):
    """One write is pending, and a commit of earlier ones has begun at second 1."""

    def __init__(self, **options: Any) -> None:
        super().__init__(batch_operations_max=10, **options)
        self.backend = Mock(pending_operations=1, own_pending=0, commit_ns=SECOND)
        self.backend.pending_bytes.return_value, self.free_bytes = 0, 1 << 30
        self.part = Commits(self, lambda: self.free_bytes, self.ended)
        self.set(backend_position=(10, 2)).step(self.part, SECOND)


@pytest.mark.parametrize(
    ("interval_ns", "pending", "index_rows", "due_ns"),
    [(None, 9, 0, 2), (None, 10, 0, 1), (0, 1, 0, 1), (5, 1, 1, 6), (None, 0, 1, 2), (5, 0, 1, 7)],
)
def test_a_commit_is_due_after_the_interval_or_for_index_rows_a_second_later(
    interval_ns: int | None, pending: int, index_rows: int, due_ns: int
) -> None:
    """The times are in seconds."""
    stage = Committing(batch_interval_ns=interval_ns and interval_ns * SECOND)
    assert (stage.part.due(9 * SECOND), stage.part.resting) == (False, False)
    stage.jobs.run()
    assert (stage.part.resting, stage.part.task.is_ready, stage.part.finished_total) == (
        True,
        True,
        1,
    )
    assert stage.metrics.disk.backend_commit_duration_seconds.sum == pytest.approx(1)
    stage.backend.configure_mock(pending_operations=pending, own_pending=index_rows)
    assert stage.part.due(due_ns * SECOND - 1) == (pending == 10)
    assert (stage.part.due(due_ns * SECOND), stage.backend.flush_own.called) == (True, not pending)
    stage.backend.configure_mock(pending_operations=0, own_pending=0)
    assert not stage.part.due(99 * SECOND)


@pytest.mark.parametrize(
    ("pending_bytes", "free_bytes", "is_due"),
    [(limits.EAGER_BYTES - 1, 1 << 30, 0), (limits.EAGER_BYTES, 1 << 30, 1), (500, 500, 1)],
)
def test_large_writes_are_committed_at_the_next_tick(
    pending_bytes: int, free_bytes: int, is_due: int
) -> None:
    stage = Committing()
    stage.jobs.run()
    stage.backend.pending_bytes.return_value, stage.free_bytes = pending_bytes, free_bytes
    stage.tick(stage.part, SECOND + 1)
    assert stage.part.due(SECOND + 1) == is_due


def test_a_batch_that_did_not_fit_is_repeated_after_a_second_however_quiet_the_member() -> None:
    stage, full = Committing(), BackendFull("no space")
    stage.backend.seal().write.side_effect = [full, None]
    stage.jobs.queue.clear()
    stage.part.in_flight = False
    stage.part.when_durable(stage.durable)
    stage.step(stage.part, 5 * SECOND)
    stage.jobs.run()
    stage.backend.seal.reset_mock()
    stage.tick(stage.part, 5 * SECOND, 5 * SECOND + 1)
    stage.step(stage.part, 6 * SECOND - 1)
    assert (stage.jobs.run(), stage.part.is_full, stage.part.resting) == (0, True, False)
    stage.step(stage.part, 6 * SECOND)
    assert (stage.jobs.run(), stage.part.is_full, stage.backend.seal.called) == (1, False, False)
    assert (taken(stage.ended), stage.durable.call_count) == ([(full,), (None,)], 1)


def test_a_paused_schedule_keeps_looking_and_a_waiter_needs_no_empty_commit() -> None:
    stage = Committing()
    stage.jobs.run()
    stage.backend.seal.return_value = None
    stage.part.when_durable(stage.durable)
    for stage.part.paused in (True, False):
        stage.step(stage.part)
        assert stage.part.task.is_ready == stage.part.paused != stage.durable.called
    stage.part.check_size()
    assert (stage.part.task.is_ready, stage.jobs.run()) == (True, 0)


@pytest.mark.parametrize("excess", [0, 1])
@pytest.mark.parametrize("measure", ["bytes", "operations"])
def test_proposals_wait_beyond_the_backlog_until_it_is_sealed(measure: str, excess: int) -> None:
    stage = Committing()
    if measure == "bytes":
        stage.backend.pending_bytes.return_value = limits.BACKLOG_BYTES + excess
    else:
        stage.backend.pending_operations = 10 * limits.BACKLOG_BATCHES + excess
    stage.tick(stage.part, SECOND)
    assert stage.part.backlogged == excess
    stage.jobs.run()
    assert not stage.part.backlogged
    stage.step(stage.part, 2 * SECOND)
    stage.backend.pending_operations = 1
    assert (stage.part.in_flight, stage.part.backlogged) == (True, False)


@pytest.mark.parametrize(
    ("troubles", "drops", "holds"),
    [
        ("", False, False),
        ("log", True, False),
        ("commits", False, True),
        ("stall", False, False),
        ("commits stall", True, True),
        ("leader", False, True),
        ("doubt", False, True),
    ],
)
def test_a_slow_backend_holds_proposals_and_only_a_stalled_one_drops_entries(
    troubles: str, drops: bool, holds: bool
) -> None:
    stage, proposals = Stage(), Mock()
    stage.raft.is_leader = False
    pressure = BackPressure(
        stage,
        Mock(backlogged="log" in troubles),
        Mock(backlogged="commits" in troubles),
        Mock(**{"backend.is_stalled": "stall" in troubles}),
        proposals,
        Mock(leader_is_lost="leader" in troubles, doubts_lead="doubt" in troubles),
    )
    stage.step(pressure)
    assert (pressure.drops_entries, proposals.held, pressure.task.is_ready) == (drops, holds, True)
    assert taken(proposals.check_leader) == [(False,)]


def test_the_size_of_the_data_includes_the_batch_that_is_being_written() -> None:
    stage = Committing()
    stage.jobs.run()
    stage.backend.size_in_use, stage.backend.pending_bytes.return_value = 1_000, 30
    stage.step(stage.part, 2 * SECOND)
    stage.backend.pending_bytes.return_value = 4
    assert (stage.part.data_bytes(), stage.jobs.run(), stage.part.data_bytes()) == (1_034, 1, 1_004)
