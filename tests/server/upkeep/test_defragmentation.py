"""The order of a defragmentation's steps, beside compactions, commits, damage and a full disk."""

from __future__ import annotations

from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from corum.backend import BackendCorrupt, BackendFull
from corum.server.upkeep.defragmentation import DEFRAGMENT_POLL_NS, Defragmentation
from support.stage import SECOND, Stage, taken

pytestmark = pytest.mark.interpreted


class Defragmenting(Stage):
    def __init__(self) -> None:
        super().__init__(copy_around_damage=print)
        self.job = Mock(is_old_file_read=False)
        self.job.next_slice.side_effect = [int, None]
        self.job.free.side_effect = [False, True]
        self.backend = Mock(damage=None, **{"defragment.return_value": self.job})
        self.store = Mock(compaction=None, compacted=9)
        self.commits = Mock(finished_total=3, in_flight=False, is_full=False, paused=False)
        self.part = Defragmentation(self, self.store, self.commits)
        self.results: list[Any] = []

    def begin(self) -> None:
        """Ask for a defragmentation, and let the commit before it end."""
        self.part.start(self.results.append)
        self.step(self.part)
        self.step(self.part)
        self.commit()

    def commit(self) -> None:
        ((committed,),) = taken(self.commits.when_durable)
        committed()


def test_commits_pause_only_for_the_last_slice_and_the_old_file_is_freed_in_parts() -> None:
    stage = Defragmenting().set(now_ns=SECOND)
    stage.begin()
    assert stage.backend.flush_own.called
    assert stage.backend.defragment.call_args.args == (None,)
    stage.jobs.run()
    stage.commits.in_flight = True
    stage.step(stage.part, 2 * SECOND)
    assert (stage.part.task.is_ready, stage.part.task.due_ns) == (
        True,
        2 * SECOND + DEFRAGMENT_POLL_NS,
    )
    assert (stage.commits.paused, stage.jobs.run()) == (False, 0)
    stage.commits.in_flight = False
    stage.step(stage.part, 3 * SECOND)
    assert (stage.commits.paused, stage.jobs.run(), stage.commits.paused) == (True, 3, False)
    assert (stage.results, taken(stage.backend.defragmented)) == ([None], [(stage.job,)])
    assert stage.job.free.call_args.kwargs == {"in_part": True}
    assert stage.metrics.disk.backend_defrag_duration_seconds.sum == pytest.approx(2)
    stage.step(stage.part)
    assert (stage.part.task.is_ready, stage.commits.when_durable.called) == (False, False)


def test_a_file_that_is_still_read_is_freed_later_and_once() -> None:
    stage = Defragmenting()
    stage.job.next_slice.side_effect = [None]
    stage.job.is_old_file_read = True
    stage.begin()
    stage.jobs.run()
    stage.step(stage.part)
    assert (stage.results, stage.jobs.run()) == ([None], 0)
    stage.job.is_old_file_read = False
    stage.step(stage.part)
    stage.step(stage.part)
    assert stage.jobs.run() == 2


def test_a_failed_slice_ends_the_run_with_its_error() -> None:
    stage, error = Defragmenting(), OSError("write error")
    stage.job.next_slice.side_effect = [Mock(side_effect=error)]
    stage.begin()
    stage.jobs.run()
    assert (stage.results, stage.part.active) == ([error], False)


def test_a_backend_that_is_not_ready_is_asked_again() -> None:
    stage = Defragmenting()
    stage.backend.defragment.side_effect = [None, stage.job]
    stage.begin()
    stage.step(stage.part)
    stage.commit()
    assert stage.jobs.run() == 1


def test_only_a_commit_that_began_after_the_request_shows_that_the_disk_is_full() -> None:
    stage = Defragmenting()
    stage.commits.in_flight = stage.commits.is_full = True
    stage.part.start(stage.results.append)
    assert stage.part.task.due_ns == 0
    for stage.commits.finished_total in (3, 4, 5):
        assert stage.results == []
        stage.step(stage.part)
    assert [type(one) for one in stage.results] == [BackendFull]
    stage.commit()
    assert not stage.backend.defragment.called
    stage.begin()
    stage.commits.finished_total = 9
    stage.step(stage.part)
    assert len(stage.results) == 1, "a copy that has begun goes on"


def test_a_running_compaction_ends_first_unless_damage_has_suspended_it() -> None:
    stage = Defragmenting()
    stage.store.compaction = "running"
    stage.part.start(stage.results.append)
    stage.step(stage.part)
    assert not stage.commits.when_durable.called
    stage.backend.damage = BackendCorrupt(Path("db"), "a page is damaged")
    stage.begin()
    assert (stage.backend.defragment.call_args.args, stage.store.reads.retained) == ((print,), 9)


def test_the_space_of_a_suspended_compaction_is_reclaimed_once() -> None:
    stage, damage = Defragmenting(), BackendCorrupt(Path("db"), "a page is damaged")
    stage.job.next_slice.side_effect = lambda: None
    stage.job.free.side_effect = None
    for stage.store.compaction, stage.backend.damage in [(None, damage), ("running", None)]:
        stage.part.reclaim(stage.results.append)
    assert not stage.part.active
    stage.backend.damage = damage
    for stage.store.compacted in (1, 2):
        stage.part.reclaim(stage.results.append)
    stage.step(stage.part)
    stage.commit()
    stage.jobs.run()
    for stage.store.compacted, is_new in ((1, False), (2, True)):
        stage.part.reclaim(stage.results.append)
        assert (stage.part.active, stage.results) == (is_new, [None])
