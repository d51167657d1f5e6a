"""Promotions, the leader's own removal, and changes of members that are replayed."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from corum import errors, v2store
from corum.backend.memory_backend import MemoryBackend
from corum.membership.members import Member
from corum.pb import raftpb
from corum.raft import ConfState, Entry, EntryType
from corum.server.cluster.reconfiguration import HEALTHY_NS, Reconfiguration
from corum.server.cluster.v2_members import V2Members
from support.stage import ME, Stage, taken

pytestmark = pytest.mark.interpreted
LEARNER, NEW = 9, Member(7, ["http://7"])
ADD, LEARN, REMOVE = (
    raftpb.ConfChangeAddNode,
    raftpb.ConfChangeAddLearnerNode,
    raftpb.ConfChangeRemoveNode,
)


def entry_of(kind: Any, member: int, context: bytes = b"") -> Entry:
    change = raftpb.ConfChange(id=1, type=kind, node_id=member, context=context)
    return Entry(2, 11, EntryType.CONF_CHANGE, change.SerializeToString())


class Changing(Stage):
    """`parts` stands for the proposals, the reads, the handover and the leader."""

    def __init__(self, voters: int = 3, learner: int = LEARNER, **options: Any) -> None:
        super().__init__(voters, [learner], **options)
        self.parts = parts = Mock(waiting={}, **{"ids.next.return_value": (1, b"")})
        self.progress = {LEARNER: SimpleNamespace(match=90)}
        self.raft = Mock(status=lambda: SimpleNamespace(progress=self.progress, last_index=100))
        self.raft.apply_conf_change.return_value = self.state.conf_state = ConfState((1, 2, 3))
        self.backend, self.mirror = MemoryBackend(), V2Members(v2store.Store(), self.members, int)
        self.part = Reconfiguration(self, parts, parts, parts, parts, self.mirror)
        self.results: list[Any] = []

    def promote(self, member: int = LEARNER) -> None:
        self.part.promote(member, lambda error: self.results.append(error and type(error)), "token")

    def apply(self, entry: Entry) -> bool:
        """Return whether Raft was given the change."""
        self.part.apply(entry)
        return self.raft.apply_conf_change.call_args.args[0].node_id != 0


def test_a_learner_needs_nine_tenths_of_the_log_and_each_outcome_is_counted() -> None:
    stage = Changing()
    for outcome in (None, errors.TIMEOUT()):
        stage.promote()
        ((_, _, change, _, answer),) = taken(stage.parts.add_entry)
        assert (change.type, change.node_id, b'"isPromote":true' in change.context) == (
            ADD,
            LEARNER,
            True,
        )
        answer(None, outcome)
    stage.progress[LEARNER].match = 89
    stage.promote()
    stage.progress.clear()
    stage.promote()
    assert stage.results == [None, errors.TIMEOUT, *[errors.LEARNER_NOT_READY] * 2]
    assert stage.part.promotions_total == 1
    assert stage.part.promotions_failed == {
        str(errors.TIMEOUT()): 1,
        str(errors.LEARNER_NOT_READY()): 2,
    }


@pytest.mark.parametrize("strict", [True, False])
def test_a_learner_proposes_its_own_promotion_unless_that_costs_the_quorum(strict: bool) -> None:
    stage = Changing(learner=ME, strict_reconfig=strict).set(is_leader=False)
    stage.members.by_id[2].name = stage.members.by_id[3].name = ""
    stage.promote(ME)
    assert stage.results == [errors.MEMBER_NOT_ENOUGH_STARTED] * strict
    assert stage.parts.add_entry.called != strict


@pytest.mark.parametrize("then", ["refused", "applied", "applied later", "busy", "leads"])
def test_a_follower_reports_a_promotion_only_once_it_has_applied_it(then: str) -> None:
    stage = Changing().set(is_leader=False)
    stage.promote()
    ((member, answered, here, token),) = taken(stage.parts.promote)
    assert (member, token, stage.parts.add_entry.called) == (LEARNER, "token", False)
    stage.members.by_id[LEARNER].is_learner = then != "applied"
    stage.parts.confirm.side_effect = errors.TOO_MANY_REQUESTS() if then == "busy" else None
    if then == "leads":
        stage.set(is_leader=True)
        here()
        stage.parts.add_entry.call_args.args[4](None, None)
    else:
        answered(errors.LEARNER_NOT_READY() if then == "refused" else None)
    if then == "applied later":
        assert stage.results == []
        stage.parts.confirm.call_args.args[0]()
    failures = {"refused": errors.LEARNER_NOT_READY, "busy": errors.TOO_MANY_REQUESTS}
    assert stage.results == [failures.get(then)]


@pytest.mark.parametrize(
    ("entry", "is_leader", "leaves"),
    [
        (entry_of(REMOVE, ME), True, True),
        (entry_of(REMOVE, ME), False, False),
        (entry_of(REMOVE, 2), True, False),
        (entry_of(ADD, ME), True, False),
        (Entry(0, 0, EntryType.CONF_CHANGE, b"\xff"), True, False),
        (Entry(0, 0, EntryType.NORMAL, entry_of(REMOVE, ME).data), True, False),
        (Entry(0, 0, EntryType.CONF_CHANGE_V2, entry_of(REMOVE, ME).data), True, False),
    ],
)
def test_a_leader_hands_over_before_it_proposes_its_removal(
    entry: Entry, is_leader: bool, leaves: bool
) -> None:
    stage = Changing().set(is_leader=is_leader)
    stage.part.check_queued([entry_of(ADD, 7), entry])
    assert stage.parts.leave.called == leaves
    stage.part.propose(REMOVE, ME, b"", None, None)
    assert stage.parts.leave.call_count == leaves + is_leader
    assert not stage.parts.add_entry.call_args.args[2].HasField("context"), "as in Go"


@pytest.mark.parametrize(
    ("voters", "connected", "may_add", "may_remove"),
    [
        (2, 2, 1, 1),
        (2, 1, 0, 0),
        (3, 3, 1, 1),
        (3, 2, 0, 0),
        (4, 3, 1, 1),
        (5, 4, 1, 1),
        (5, 3, 0, 0),
    ],
)
def test_a_change_needs_a_quorum_that_has_been_connected_for_five_seconds(
    voters: int, connected: int, may_add: int, may_remove: int
) -> None:
    stage = Changing(voters).set(now_ns=HEALTHY_NS + 1)
    stage.peers.since = {one: 1 if one <= connected else 2 for one in range(2, voters + 1)}

    def passes(check: Any, argument: object) -> bool:
        try:
            check(argument)
        except errors.UNHEALTHY:
            return False
        return True

    assert passes(stage.part.check_add, NEW) == may_add
    assert passes(stage.part.check_remove, 2) == passes(stage.part.check_remove, ME) == may_remove
    stage.peers.since = {LEARNER: 1}
    assert passes(stage.part.check_remove, 2), "an unreachable member adds nothing to the quorum"
    assert passes(stage.part.check_remove, LEARNER)


@pytest.mark.parametrize("replaying", [False, True])
def test_a_member_exits_at_its_removal_but_not_while_it_replays_one(replaying: bool) -> None:
    stage = Changing().set(replaying=replaying)
    assert stage.apply(entry_of(REMOVE, ME))
    assert (stage.said(), stage.members_changed.call_count) == (["removed member"], 1)
    assert stage.removed.called == stage.parts.removed.called == (not replaying)


def test_the_last_voter_and_a_learner_beyond_the_limit_are_ignored() -> None:
    stage = Changing()
    assert not stage.apply(entry_of(LEARN, 7, NEW.to_json()))
    assert [line.partition(";")[0] for line in stage.said()] == ["ignored a new learner"]
    stage.set(conf_state=ConfState((ME,)))
    assert not stage.apply(entry_of(REMOVE, ME))
    assert (len(stage.members), stage.said(), stage.members_changed.called) == (4, [], False)


def test_a_replayed_change_is_judged_by_the_members_of_its_time_and_writes_nothing() -> None:
    stage = Changing().set(consistent_index=11)
    stage.members.learners_max = 2
    assert stage.apply(entry_of(REMOVE, 5)), "a snapshot without a v2 store lists nobody"
    story = [(ADD, 2, True), (ADD, 2, False), (ADD, 5, False), (REMOVE, 3, False)]
    for kind, member, is_valid in [*story, (LEARN, 6, True), (LEARN, 7, True), (LEARN, 8, False)]:
        context = Member(member, [f"http://{member}"], kind == LEARN).to_json()
        assert stage.apply(entry_of(kind, member, context)) == is_valid
    assert (len(stage.members), stage.backend.pending_operations) == (4, 0)
