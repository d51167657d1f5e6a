"""When a compaction's slices run, what they wait for, and who is answered at its end."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from corum import errors
from corum.backend import BackendCorrupt
from corum.common.values import MIB, NS_PER_MS
from corum.mvcc.compaction import SLICE_BYTES, Deletions
from corum.mvcc.hashing import HashKv
from corum.server.upkeep.compactions import HOLDS_WAIT_NS, SUSPENDED, Compactions
from support.lone_node import UNIX_NS
from support.stage import SECOND, Stage, taken

pytestmark = pytest.mark.interpreted
MS, DELAY_NS, HASH = NS_PER_MS, 3 * SECOND, HashKv(77, 3, 9)


class Compacting(Stage):
    """A store that compacts to revision 9. `parts` stands for everything else."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self.set(is_caught_up=False, known_committed=0)
        self.raft.must_apply_to_campaign = False
        self.compaction = Mock(revision=9, done=False, hash=HASH, will_hash=True)
        self.store = Mock(compaction=self.compaction, retained=3, compacted=9, revision=20)
        self.backend = self.parts = parts = Mock(damage=None, kv=self.store)
        parts.configure_mock(size=0, size_reusable=0, pending_operations=0, own_pending=0)
        parts.quota_bytes = parts.data_bytes.return_value = 0
        parts.is_pinned = parts.is_nearly_full = False
        self.store.holds.any_before.return_value = parts.watch.needs_history.return_value = False
        self.part = Compactions(self, parts, parts, parts, parts)

    def begins(self, now_ns: int) -> bool:
        """Run a turn, and return whether it has given a slice to a worker."""
        jobs = len(self.jobs.queue)
        self.step(self.part, now_ns)
        return len(self.jobs.queue) > jobs

    def finds(self, effort: int = 0, rewritten_bytes: int = 0) -> None:
        found = Mock(Deletions, effort=effort, rewritten_bytes=rewritten_bytes, revisions=[1, 2])
        self.compaction.find.return_value = found
        self.jobs.run()


@pytest.mark.parametrize(
    ("reader", "urgency", "waits_ns"),
    [
        ("watcher", "", DELAY_NS),
        ("read", "", HOLDS_WAIT_NS),
        ("read", "caller", DELAY_NS),
        ("read", "hash", DELAY_NS),
        ("read", "space", DELAY_NS),
        ("read", "entries", DELAY_NS),
    ],
)
@pytest.mark.parametrize("late_ns", [-1, 0])
def test_the_first_slice_waits_a_limited_time_for_readers_of_the_history(
    reader: str, urgency: str, waits_ns: int, late_ns: int
) -> None:
    stage = Compacting()
    stage.parts.watch.needs_history.return_value = reader == "watcher"
    stage.store.holds.any_before.return_value = reader == "read"
    stage.parts.is_nearly_full = urgency == "space"
    stage.set(awaits_compaction=urgency == "entries", is_leader=False)
    if urgency == "caller":
        stage.part.answer(7, b"")
    if urgency == "hash":
        stage.part.hashes.when_hashed(9, print)
    assert not stage.begins(SECOND)
    assert (stage.part.task.due_ns, stage.part.task.is_ready) == (SECOND + 10 * MS, True)
    assert stage.begins(SECOND + waits_ns + late_ns) == (late_ns == 0)


@pytest.mark.parametrize(
    ("facts", "is_awaited", "begins"),
    [
        ({"pending_operations": 10_000}, False, True),
        ({"pending_operations": 10_001}, False, False),
        ({"is_pinned": True}, False, False),
        ({"is_pinned": True}, True, True),
        ({"is_pinned": True, "is_nearly_full": True}, True, False),
        ({"view.side_effect": errors.TOO_MANY_REQUESTS()}, False, False),
        ({"kv.retained": 9, "watch.needs_history.return_value": True}, False, True),
    ],
)
def test_a_slice_waits_for_commits_and_views(facts: dict, is_awaited: bool, begins: bool) -> None:
    stage = Compacting()
    stage.parts.configure_mock(**facts)
    if is_awaited:
        stage.part.answer(7, b"")
    assert stage.begins(0) == begins


@pytest.mark.parametrize(("rows", "used"), [(0, 1_000), (1, 1), (500, 500)])
def test_one_slice_runs_at_a_time_and_is_followed_by_a_pause_for_its_effort(
    rows: int, used: int
) -> None:
    stage = Compacting(compaction_rows=rows)
    assert (stage.begins(0), stage.begins(SECOND)) == (True, False)
    stage.finds(effort=3 * used)
    assert (stage.compaction.find.call_args.args[1], stage.part.task.due_ns) == (used, 0)
    assert (stage.parts.view().close.called, stage.parts.check_size.called) == (True, True)
    assert (stage.begins(30 * MS - 1), stage.begins(30 * MS)) == (False, True)


@pytest.mark.parametrize(
    ("size", "reusable", "allowed"),
    [(0, 0, MIB // 8), (250 * MIB, 0, MIB), (0, 8 * MIB, 2 * MIB), (1 << 40, 0, 32 * MIB)],
)
def test_deletions_wait_for_a_commit_once_they_rewrite_half_of_their_share_of_the_file(
    size: int, reusable: int, allowed: int
) -> None:
    stage = Compacting()
    stage.parts.configure_mock(size=size, size_reusable=reusable, own_pending=10_000)
    for _ in range(2):
        for rewritten_bytes in (allowed // 2, 1):
            assert stage.begins(stage.state.now_ns + 1)
            stage.finds(rewritten_bytes=rewritten_bytes)
            assert stage.compaction.find.call_args.args[2] == min(allowed // 2, SLICE_BYTES)
        assert not stage.begins(stage.state.now_ns + SECOND)
        ((committed,),) = taken(stage.parts.when_durable)
        committed()
    stage.parts.own_pending += 1
    stage.begins(stage.state.now_ns)
    stage.finds()
    assert stage.parts.when_durable.called


def test_the_end_is_measured_and_callers_are_answered_once_it_is_on_the_disk() -> None:
    stage, hashes = Compacting(), []
    stage.part.answer(7, b"seven")
    stage.part.hashes.when_hashed(9, hashes.append)
    stage.begins(SECOND)
    stage.store.compacted, stage.compaction.done = 12, True
    stage.part.answer(8, b"eight")
    stage.part.answer(9, errors.COMPACTED())
    stage.compaction.delete.side_effect = lambda found: stage.set(now_ns=SECOND + 5 * MS)
    stage.finds()
    mvcc = stage.metrics.mvcc
    assert mvcc.db_compaction_pause_duration_milliseconds.sum == 5
    assert mvcc.db_compaction_total_duration_milliseconds.sum == 5
    assert mvcc.db_compaction_keys_total.value == 2
    assert mvcc.db_compaction_last.value == pytest.approx(UNIX_NS / SECOND + 1.005, abs=0.001)
    assert stage.said() == ["finished scheduled compaction", "storing new hash"]
    assert (hashes, stage.out.answers) == ([HASH], [])
    for (committed,) in taken(stage.parts.when_durable):
        committed()
    assert (stage.out.answers, stage.failures()) == ([(7, b"seven")], [(9, errors.COMPACTED.text)])
    stage.part.finished(12)
    assert stage.out.answers[1:] == [(8, b"eight")]


@pytest.mark.parametrize("during_slice", [False, True])
def test_damage_suspends_a_compaction_and_its_callers_hear_of_it(during_slice: bool) -> None:
    stage, hashes, damage = Compacting(), [], BackendCorrupt(Path("db"), "a page is damaged")
    stage.part.answer(7, b"")
    stage.part.hashes.when_hashed(9, hashes.append)
    if during_slice:
        stage.begins(0)
    stage.parts.damage = damage
    assert not stage.begins(0)
    stage.finds()
    assert (stage.compaction.rewind.called, stage.compaction.delete.called) == (True, False)
    assert (stage.failures(), hashes) == ([(7, SUSPENDED)], [damage])


def test_a_failed_slice_is_logged_and_the_compaction_starts_again_after_a_tick() -> None:
    stage = Compacting()
    stage.compaction.find.side_effect = OSError("read error")
    stage.begins(SECOND)
    stage.jobs.run()
    assert (stage.said(), stage.compaction.rewind.called) == (
        ["failed to compact; starting again"],
        True,
    )
    assert [stage.begins(SECOND + 100 * MS + late) for late in (-1, 0)] == [False, True]


@pytest.mark.parametrize("successor", [None, "another compaction"])
def test_a_snapshot_ends_the_running_compaction(successor: str | None) -> None:
    stage, hashes = Compacting(), []
    stage.part.answer(7, b"")
    stage.part.hashes.when_hashed(9, hashes.append)
    stage.begins(0)
    stage.store.compaction = successor
    stage.part.restarted()
    stage.finds()
    assert (stage.compaction.delete.called, type(hashes[0])) == (False, errors.COMPACTED)
    assert stage.out.answers == [(7, b"")] * (successor is None)


@pytest.mark.parametrize(
    ("compacted", "due", "starts"), [(-1, 0, 0), (-1, 1, 1), (9, 9, 0), (9, 10, 1)]
)
def test_the_policy_starts_only_compactions_that_remove_something(
    compacted: int, due: int, starts: int
) -> None:
    policy = SimpleNamespace(due=lambda now_ns, revision, leads: due)
    stage = Compacting(auto_compaction=lambda: policy)
    stage.store.compacted = compacted
    stage.tick(stage.part, 0)
    assert [request.revision for _, _, request in taken(stage.parts.add_own)] == [due] * starts
    assert stage.said() == ["starting auto compaction"] * starts


def outrun(began_bytes: int, added_bytes: int, quota_bytes: int = 1_000) -> Compacting:
    """Return a follower that has applied writes and a newer compaction since this one began."""
    stage = Compacting().set(is_leader=False)
    stage.parts.quota_bytes, stage.parts.data_bytes.return_value = quota_bytes, began_bytes
    stage.begins(0)
    stage.store.compacted, stage.parts.data_bytes.return_value = 12, began_bytes + added_bytes
    return stage


@pytest.mark.parametrize(
    ("sizes", "waits"),
    [((200, 200), 0), ((200, 201), 1), ((900, 50), 0), ((900, 51), 1), ((0, 999, 0), 0)],
)
def test_a_follower_stops_applying_once_writes_take_a_quarter_of_the_quota_that_was_left(
    sizes: tuple[int, ...], waits: int
) -> None:
    stage = outrun(*sizes)
    stage.begins(1)
    assert stage.state.awaits_compaction == waits


def test_writes_count_only_since_the_follower_was_last_caught_up() -> None:
    stage = outrun(200, 400).set(is_caught_up=True)
    stage.begins(1)
    stage.set(is_caught_up=False)
    for size_bytes, waits in ((700, False), (701, True)):
        stage.parts.data_bytes.return_value = size_bytes
        stage.begins(2)
        assert stage.state.awaits_compaction == waits


@pytest.mark.parametrize("end", ["commit", "is_leader", "votes_alone", "damage", "is_pinned"])
def test_entries_wait_only_while_that_frees_space_and_delays_nobody_else(end: str) -> None:
    stage = outrun(0, 999)
    stage.store.compacted = 9
    stage.begins(1)
    assert not stage.state.awaits_compaction, "no newer compaction waits"
    stage.store.compacted = 12
    stage.begins(1)
    if end == "commit":
        stage.compaction.done = True
        stage.finds()
        stage.store.compaction = None
    stage.begins(2)
    assert stage.state.awaits_compaction
    for (committed,) in taken(stage.parts.when_durable):
        committed()
    setattr(stage.parts if end in ("damage", "is_pinned") else stage.state, end, True)
    stage.begins(3)
    assert not stage.state.awaits_compaction


@pytest.mark.parametrize(("revision", "will_hash"), [(8, True), (9, False)])
def test_a_hash_is_awaited_only_from_a_compaction_that_will_have_it(
    revision: int, will_hash: bool
) -> None:
    stage = Compacting()
    stage.compaction.will_hash = will_hash
    assert not stage.part.hashes.when_hashed(revision, print)


def test_a_caller_is_answered_at_once_if_the_compaction_has_already_ended() -> None:
    stage = Compacting()
    stage.store.compaction = None
    stage.part.answer(7, b"")
    assert stage.out.answers == [(7, b"")]
