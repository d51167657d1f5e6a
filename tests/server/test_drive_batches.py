"""The driver's choices, with a scripted Raft: what it proposes, how it writes, when it applies."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from corum import errors
from corum.raft import (
    APPEND_THREAD,
    APPLY_THREAD,
    ConfChange,
    ConfChangeType,
    ConfState,
    Entry,
    EntryType,
    HardState,
    MemoryStorage,
    Message,
    MessageType,
    ProposalDropped,
    RaftError,
    encode,
)
from corum.server import drive
from corum.server.core.proposals import Proposals
from corum.server.core.request_ids import RequestIds
from corum.server.core.tasks import NEVER
from corum.server.drive import ENTRY_BYTES, SETTLE_NS, Driver
from support.stage import ME, SECOND, Stage, taken

pytestmark = pytest.mark.interpreted
WRITE, CHANGE = Entry(data=b"write"), Entry(type=EntryType.CONF_CHANGE, data=b"change")


class Driving(Stage):
    """A member in term 2 with an idle log. `parts` stands for what applies and follows."""

    def __init__(self, *, leader: int = ME, peers: tuple[int, ...] = (2, 3), log=()) -> None:
        super().__init__()
        self.set(leader=leader, now_ns=SECOND, conf_state=ConfState((ME, *peers)))
        self.readies: list[list[Message]] = []
        self.raft = Mock(id=ME, term=2, leader=leader, is_leader=leader == ME, peers=peers)
        self.raft.configure_mock(has_ready=lambda: bool(self.readies), ready=self._ready)
        self.raft.log = Mock(last_index=0, committed=0, **{"unstable.offset": 0})
        self.raft.uncommitted_bytes = 0
        self.log, self.parts, self.storage = Mock(full=None), Mock(), MemoryStorage()
        if log:
            self.storage.append(log)
            self.storage.set_hard_state(HardState(2, 0, len(log)))
        self.proposals = Proposals(self.state, RequestIds(ME, 0), 1_000, SECOND)
        config = SimpleNamespace(tick_ns=SECOND)
        context = SimpleNamespace(raft=self.raft, state=self.state, ports=self, config=config)
        self.driver = Driver(context, self.storage, *[self.parts] * 4, self.parts.update_wait)
        self.last_index = 0

    def _ready(self) -> Any:
        messages = self.readies.pop(0)
        return SimpleNamespace(soft_state=None, role_changes=(), read_states=(), messages=messages)

    def pump(self, *messages: Message) -> None:
        self.readies += [list(messages)] * bool(messages)
        self.driver.pump(self.proposals)

    def append(self, count: int = 1, **state: int) -> None:
        """Have Raft ask for a write, whose acknowledgement goes to member 2."""
        first, self.last_index = self.last_index + 1, self.last_index + count
        entries = [Entry(2, index) for index in range(first, self.last_index + 1)]
        responses = [Message(MessageType.VOTE_RESP, to=2)] * (count > 0 or "commit" not in state)
        kind = MessageType.STORAGE_APPEND
        self.pump(Message(kind, to=APPEND_THREAD, entries=entries, responses=responses, **state))

    def written(self) -> list[tuple[str, int, int, bool]]:
        """Return each write since the last call as (method, commit index, entries, sync)."""
        calls = [call for call in self.log.mock_calls if call[0].startswith("write")]
        self.log.reset_mock()
        self.tokens = [call.args[0] for call in calls]
        return [
            (name, state and state.commit, len(entries), sync)
            for name, (_, state, entries, sync), _ in calls
        ]

    def sync(self, token: int) -> int:
        """End a write, and return the number of acknowledgements that leave."""
        self.driver.synced(token, None, 5)
        self.pump()
        return sum(len(messages) for (messages,) in taken(self.send))

    def queue(self, *entries: Entry) -> None:
        """Queue each entry as this member's, and as another member's."""
        self.proposals.queued += entries
        for entry in entries:
            self.proposals.forward(Message(MessageType.PROP, entries=[entry]))

    def waiting(self) -> tuple[list[Entry], list[Entry]]:
        return self.proposals.queued, [one.message.entries[0] for one in self.proposals.forwarded]


@pytest.mark.parametrize(
    ("leader", "facts", "has_entry", "is_held"),
    [
        (ME, {"leader_since_ns": SECOND}, False, False),
        (ME, {"applied_term": 1}, True, True),
        (2, {"leader_since_ns": SECOND - SETTLE_NS}, False, False),
        (2, {"leader_since_ns": SECOND - SETTLE_NS + 1}, True, True),
        (2, {"leader": 3}, True, True),
        (2, {"applied_term": 1}, False, True),
        (2, {"applied_term": 1}, True, False),
    ],
)
def test_changes_of_members_wait_until_the_leader_has_surely_applied_an_entry_of_its_term(
    leader: int, facts: dict, has_entry: bool, is_held: bool
) -> None:
    stage = Driving(leader=leader).set(**facts)
    stage.raft.log.matches.return_value = has_entry
    stage.queue(CHANGE, WRITE)
    stage.pump()
    assert stage.waiting() == ([CHANGE] * is_held, [CHANGE] * is_held)
    proposed = [entry.data for (batch,) in taken(stage.raft.propose) for entry in batch]
    passed_on = [message.entries[0].data for (message,) in taken(stage.raft.step)]
    batch = [b"change", b"write"][is_held:]
    assert (proposed, passed_on) == ((batch * 2, []) if leader == ME else (batch, batch))


@pytest.mark.parametrize(
    ("error", "is_kept"), [(ProposalDropped("no leader"), True), (RaftError(), False)]
)
def test_dropped_proposals_stay_queued_and_invalid_ones_are_counted(
    error: Exception, is_kept: bool
) -> None:
    stage = Driving()
    stage.raft.propose.side_effect, stage.raft.step.side_effect = (
        ProposalDropped("no leader"),
        error,
    )
    stage.queue(WRITE)
    stage.pump()
    assert stage.waiting() == ([WRITE], [WRITE] * is_kept)
    assert stage.proposals.refused_total == (not is_kept)


def test_a_follower_whose_log_is_never_idle_forwards_one_batch_per_sync() -> None:
    stage = Driving(leader=2)
    for _ in range(2):
        stage.append()
    stage.queue(WRITE)
    stage.pump()
    assert (stage.waiting(), stage.raft.propose.called) == (([WRITE], []), False)
    stage.sync(1)
    stage.queue(WRITE)
    stage.pump()
    assert (stage.waiting(), taken(stage.raft.propose)) == (([WRITE], []), [([WRITE],)])


@pytest.mark.parametrize("obstacle", ["", "alone", "uncommitted", "full", "handover"])
def test_a_leader_proposes_during_a_write_only_if_the_followers_are_ahead_of_it(
    obstacle: str,
) -> None:
    stage = Driving(peers=() if obstacle == "alone" else (2, 3))
    stage.log.ready, stage.raft.takes_proposals = False, obstacle != "handover"
    stage.raft.log.last_index = int(obstacle == "uncommitted")
    stage.set(backend_full=obstacle == "full").queue(WRITE)
    stage.pump()
    assert stage.raft.propose.called == (not obstacle)


@pytest.mark.parametrize(("leader", "peers"), [(ME, (2, 3)), (ME, ()), (2, (2, 3))])
def test_only_a_leader_with_followers_races_them(leader: int, peers: tuple[int, ...]) -> None:
    stage = Driving(leader=leader, peers=peers)
    stage.driver.race = race = Mock()
    stage.append()
    stage.queue(WRITE)
    stage.sync(1)
    assert (race.observe.call_args.args, race.proposed.called) == (
        (SECOND, 5),
        leader == ME and bool(peers),
    )


@pytest.mark.parametrize("peers", [(), (2, 3)])
def test_only_a_lone_member_syncs_on_the_loop_and_only_the_second_single_entry(
    peers: tuple,
) -> None:
    stage, methods = Driving(peers=peers), []
    stage.log.write_now.return_value = False
    for count, stage.log.prompt in (
        (1, True),
        (1, True),
        (2, True),
        (1, True),
        (1, False),
        (1, True),
    ):
        stage.append(count)
        ((method, _, written, sync),) = stage.written()
        assert (written, sync, stage.sync(*stage.tokens)) == (count, True, 1)
        methods.append(method)
    assert [at for at, name in enumerate(methods) if name == "write_now"] == [1, 5] * (not peers)


def test_answers_leave_in_order_once_the_writes_before_them_are_durable() -> None:
    stage = Driving()
    stage.append(1)
    stage.append(0)
    stage.append(2)
    stage.append(0)
    stage.append(3, term=2, vote=2, commit=1)
    assert stage.written() == [("write", None, 1, True)]
    stage.log.synced.side_effect = [False, True, True, True, True]
    assert [stage.sync(token) for token in (1, 9, 1)] == [0, 0, 2]
    assert (stage.written(), stage.storage.last_index()) == ([("write", 1, 5, True)], 1)
    assert [stage.sync(*stage.tokens) for _ in range(2)] == [3, 0]
    assert (stage.storage.last_index(), stage.storage.initial_state()[0]) == (6, HardState(2, 2, 1))
    stage.append(0)
    assert (stage.written(), stage.send.called) == ([], True)


def with_a_vote(**options: Any) -> Driving:
    stage = Driving(**options)
    stage.append(0, term=2, vote=2)
    assert (stage.written(), stage.sync(*stage.tokens)) == ([("write", 0, 0, True)], 1)
    stage.append(0, term=2, vote=2, commit=7)
    assert stage.written() == []
    return stage


@pytest.mark.parametrize("occasion", ["tick", "members", "snapshot"])
def test_a_commit_index_is_written_once_without_a_sync(occasion: str) -> None:
    stage = with_a_vote()
    for writes in (1, 0):
        if occasion == "tick":
            stage.state.now_ns += SECOND
        elif occasion == "members":
            stage.set(conf_state=ConfState((ME, 2)))
        else:
            stage.driver.flush_state()
        stage.pump()
        stage.pump()
        assert stage.written() == [("write", 7, 0, False)] * writes
    stage.append(0, term=2, vote=2, commit=8)
    assert stage.written() == []


@pytest.mark.parametrize(("name", "busy"), [("idle", False), ("full", "no space")])
def test_a_commit_index_waits_for_a_log_that_can_take_it(name: str, busy: object) -> None:
    stage = with_a_vote()
    stage.state.now_ns += SECOND
    for fact, writes in ((busy, 0), (getattr(stage.log, name), 1)):
        setattr(stage.log, name, fact)
        stage.pump()
        assert len(stage.written()) == writes


@pytest.mark.parametrize("peers", [(), (2,)])
def test_a_lone_member_writes_a_commit_index_only_after_the_last_other_has_left(
    peers: tuple,
) -> None:
    stage = with_a_vote(peers=peers)
    stage.raft.peers = ()
    for commit, writes in ((8, len(peers)), (9, 0)):
        stage.append(0, term=2, vote=2, commit=commit)
        assert (stage.driver.due_ns < NEVER) == writes
        stage.state.now_ns += SECOND
        stage.pump()
        assert stage.written() == [("write_now", 8, 0, False)] * writes


def committed(index: int) -> Message:
    entries, done = (
        [Entry(2, index, data=b"x")],
        Message(MessageType.STORAGE_APPLY_RESP, to=ME, index=index),
    )
    return Message(MessageType.STORAGE_APPLY, to=APPLY_THREAD, entries=entries, responses=[done])


def test_waiting_entries_get_a_slice_each_turn_and_hold_new_ones_back(monkeypatch: Any) -> None:
    monkeypatch.setattr(drive, "UNAPPLIED_BYTES_MAX", 2 * (ENTRY_BYTES + 1))
    stage = Driving()
    driver, parts = stage.driver, stage.parts
    parts.add.return_value = False
    stage.pump(committed(11))
    assert (driver.wants_turn, driver.backlogged, parts.resume.called) == (True, False, False)
    stage.pump(committed(12))
    assert (driver.backlogged, parts.resume.call_count, stage.raft.step.called) == (True, 1, False)
    stage.set(applied_index=11, backend_full=True, replaying=True).pump()
    assert (driver.wants_turn, parts.resume.call_count) == (False, 1)
    stage.set(backend_full=False, replaying=False).pump()
    assert ([one.index for (one,) in taken(stage.raft.step)], driver.backlogged) == ([11], False)
    driver.abandon(errors.STOPPED())
    assert (driver.wants_turn, parts.abandon.called) == (False, True)
    stage.pump(committed(13))
    assert not driver.backlogged


def test_a_start_applies_its_whole_log_in_one_turn() -> None:
    stage = Driving().set(replaying=True)
    stage.parts.add.return_value = False
    stage.parts.resume = lambda: stage.set(applied_index=stage.state.applied_index + 1)
    stage.pump(committed(14))
    assert (stage.state.applied_index, stage.driver.wants_turn) == (14, False)


@pytest.mark.parametrize(("removed", "applied"), [((2,), 0), ((2, 3), 5)])
def test_a_start_waits_for_no_compaction_before_a_forced_removal(removed, applied) -> None:
    changes = [ConfChange(ConfChangeType.ADD_NODE, member) for member in (ME, 2, 3)]
    changes += [ConfChange(ConfChangeType.REMOVE_NODE, member) for member in removed]
    changes.append(ConfChange(ConfChangeType.ADD_NODE, 4))
    log = [Entry(2, index, *encode(change)) for index, change in enumerate(changes, 1)]
    stage = Driving(log=log).set(replaying=True, applied_index=0)
    stage.parts.add.return_value = False
    stage.parts.update_wait.side_effect = lambda: stage.set(awaits_compaction=True)
    stage.parts.resume = lambda: stage.set(applied_index=stage.state.applied_index + 1)
    stage.pump(Message(MessageType.STORAGE_APPLY, to=APPLY_THREAD, entries=log))
    assert (stage.state.applied_index, stage.driver.wants_turn) == (applied, False)


def test_later_commit_indexes_do_not_postpone_the_write_of_the_first() -> None:
    stage = with_a_vote()
    stage.set(now_ns=2 * SECOND - 1).append(0, term=2, vote=2, commit=8)
    assert (stage.written(), stage.driver.due_ns) == ([], 2 * SECOND)
    stage.set(now_ns=2 * SECOND).pump()
    assert (stage.written(), stage.driver.due_ns) == ([("write", 8, 0, False)], NEVER)


def test_messages_leave_before_the_write_and_answers_before_the_apply() -> None:
    stage, order = Driving(), []
    stage.send.side_effect = lambda messages: order.append(messages[0].type)
    stage.log.write.side_effect = lambda *_: order.append("write")  # it ends at once
    stage.parts.add.side_effect = lambda _: order.append("apply") or True
    stage.raft.step.side_effect = lambda message: order.append(message.index)
    answer, own = (
        Message(MessageType.VOTE_RESP, to=2),
        Message(MessageType.APP_RESP, to=ME, index=5),
    )
    write = Message(
        MessageType.STORAGE_APPEND, to=APPEND_THREAD, entries=[Entry(2, 1)], responses=[answer]
    )
    stage.pump(committed(11), write, own, Message(MessageType.HEARTBEAT, to=2))
    assert order == [5, MessageType.HEARTBEAT, "write", MessageType.VOTE_RESP, "apply", 11]


def test_waiting_writes_count_towards_the_backlog_and_precede_a_snapshot_record(
    monkeypatch: Any,
) -> None:
    monkeypatch.setattr(drive, "BACKLOG_MAX", 3)
    stage = Driving()
    for writes in (1, 2, 3):
        stage.append()
        assert stage.driver.backlogged == (writes == 3)
    stage.driver.flush_state()
    assert [entries for _, _, entries, _ in stage.written()] == [1, 2]
    assert [stage.sync(token) for token in stage.tokens] == [1, 2]


@pytest.mark.parametrize("cause", ["batch", "dropped"])
def test_a_lone_member_leaves_the_next_sync_to_the_log_thread_after_a_crowd(cause: str) -> None:
    stage = Driving(peers=())
    stage.append()
    if cause == "batch":
        stage.append()
        stage.sync(1)
    stage.written()
    stage.sync(stage.tokens[-1])
    if cause == "dropped":
        stage.raft.propose.side_effect = ProposalDropped("no leader")
        stage.proposals.queued.append(WRITE)
        stage.pump()
        stage.proposals.queued.clear()
    stage.append()
    assert stage.written() == [("write", None, 1, True)]


def test_the_loop_sleeps_while_entries_wait_for_a_compaction() -> None:
    stage = Driving().set(awaits_compaction=True)
    stage.parts.add.return_value = False
    stage.pump(committed(11))
    assert not stage.driver.wants_turn
