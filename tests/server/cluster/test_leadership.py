"""Changes of the leader: who hears of them, the first election, and the choice of a successor."""

from __future__ import annotations

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from corum.pb import rpc
from corum.raft import Role, RoleChange, SoftState
from corum.server.cluster.handover import UNHEARD_NS, Handover
from corum.server.cluster.leadership import FirstElection, Leadership
from support.lone_node import UNIX_NS, Lone
from support.stage import ME, SECOND, Stage, taken

pytestmark = pytest.mark.interpreted


def test_only_a_new_leader_counts_as_a_change_but_every_part_hears_of_each() -> None:
    member, part = Lone(elect=False), Mock()
    leadership = Leadership(member.node.context, part, part, [part])
    state, seen = member.node.state, []
    for state.now_ns, leader in enumerate((2, 2, 0, 3), 1):
        member.now_ns = state.now_ns
        leadership.changed(SoftState(leader, Role.FOLLOWER))
        seen.append((leadership.changes_total, state.leader_since_ns))
        assert leadership.since_unix_ns == UNIX_NS + state.leader_since_ns
    assert (seen, leadership.started_unix_ns) == ([(1, 1), (1, 1), (1, 1), (2, 4)], UNIX_NS)
    assert taken(part.leader_changed)[-2:] == [(0, 3, 4), ()]
    assert taken(part.set_term) == [(state.term,)] * 4


def test_roles_are_logged_in_etcds_words_and_answers_carry_the_new_term() -> None:
    member = Lone()
    me, leadership = f"{member.node.members.local:x}", member.node.leadership
    member.lines.clear()
    leadership.roles_changed([RoleChange(role, 7, 0) for role in (Role.CANDIDATE, Role.LEADER)])
    assert member.lines == [
        f"{me} became candidate at term 7",
        f"{me} became leader at term 7",
        f"raft.node: {me} elected leader {me} at term 7",
    ]
    assert rpc.PutResponse.FromString(member.node.stores.header()).header.raft_term == 7


def test_a_full_disk_on_a_lone_or_lagging_member_changes_no_leader() -> None:
    member, part, lags = Lone(), Mock(), []
    member.replica_lags, member.node.state.is_behind = lags.append, True
    Leadership(member.node.context, part, part, [part]).disk_changed()
    assert (part.mock_calls, lags) == ([], [True])


@pytest.mark.parametrize(
    ("voters", "reachable", "skips"),
    [(1, [], 0), (2, [], 0), (2, [2], 8), (5, [2], 0), (5, [2, 3], 8)],
)
def test_the_first_election_comes_early_once_two_others_or_the_only_one_are_reachable(
    voters: int, reachable: list[int], skips: int
) -> None:
    stage = Stage(voters, hurries=True).set(leader=0)
    stage.raft, stage.peers.since = Mock(), dict.fromkeys(reachable, 1)
    stage.tick(FirstElection(stage), 0, 1)
    assert stage.raft.tick.call_count == skips


@pytest.mark.parametrize(("hurries", "leader"), [(False, 0), (True, 2)])
def test_no_later_election_comes_early(hurries: bool, leader: int) -> None:
    stage = Stage(2, hurries=hurries)
    stage.raft, stage.peers.since = Mock(), {2: 1}
    part = FirstElection(stage)
    stage.set(leader=leader).tick(part, 0)
    stage.set(leader=0).tick(part, 1)
    assert not stage.raft.tick.called


def handing_over(matches: dict[int, int], since: dict[int, int]) -> tuple[Stage, Handover]:
    """Member 5 is a learner."""
    stage = Stage()
    progress = {one: SimpleNamespace(match=at, is_learner=one == 5) for one, at in matches.items()}
    stage.raft, stage.peers.since = Mock(progress=progress, peers=list(matches)), since
    return stage, Handover(SECOND, stage.state, stage.raft, stage.members, stage)


def test_the_successor_is_the_reachable_voter_with_the_longest_log_and_oldest_connection() -> None:
    stage, handover = handing_over({2: 8, 3: 9, 4: 9, 5: 10, 6: 10}, {2: 1, 3: 7, 4: 6, 5: 1})
    among = [None, {2, 3}, {2, 5, 6}, {5, 6}]
    assert [handover.successor(some) for some in among] == [4, 3, 2, 0]
    handover.leave()
    stage.set(is_leader=False)
    handover.leave()
    assert taken(stage.raft.transfer_leader) == [(4,)]


def test_a_transfer_is_not_over_while_the_old_leader_is_still_known() -> None:
    (stage, handover), results = handing_over({}, {}), []
    stage.set(now_ns=5 * SECOND)
    handover.start(ME + 1, results.append)
    handover.leader_changed()
    stage.tick(handover, 6 * SECOND - 1)
    assert results == []


@pytest.mark.parametrize(("is_leader", "has_others"), [(True, True), (True, False), (False, True)])
def test_a_removed_leader_stays_until_another_member_knows_or_a_minute_has_passed(
    is_leader: bool, has_others: bool
) -> None:
    stage, handover = handing_over({}, {})
    stage.set(is_leader=is_leader, now_ns=5)
    if not has_others:
        stage.members.by_id.clear()
    handover.removed()
    waits = is_leader and has_others
    assert [handover.may_go(at) for at in (5, UNHEARD_NS + 4, UNHEARD_NS + 5)] == [
        not waits
    ] * 2 + [True]
    handover.removal_heard()
    assert handover.may_go(5)
