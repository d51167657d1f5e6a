"""A client that requests a transfer of leadership learns whether it succeeded."""

from types import SimpleNamespace
from typing import Any

from corum.common.values import NS_PER_S, ClusterId, MemberId
from corum.membership.members import Members
from corum.server.cluster.handover import Handover
from corum.server.core.peering import NoPeers

ME, WANTED, OTHER = 1, 2, 3


class Network:
    peers = NoPeers()


def asked(*targets: int) -> tuple[Any, Handover, list[list[BaseException | None]]]:
    """A leader that was asked to hand over to each of these, and what each asker is told."""
    state: Any = SimpleNamespace(leader=ME, now_ns=0)
    raft: Any = SimpleNamespace(transfer_leader=lambda target: None)
    handover = Handover(NS_PER_S, state, raft, Members(ClusterId(1), MemberId(ME)), Network())
    results: list[list[BaseException | None]] = [[] for _ in targets]
    for target, mine in zip(targets, results, strict=True):
        handover.start(target, mine.append)
    return state, handover, results


def test_a_transfer_fails_if_another_member_becomes_leader() -> None:
    """For example, a leader that is being removed may hand over to another member meanwhile."""
    state, handover, results = asked(WANTED, OTHER)
    state.leader = OTHER
    handover.leader_changed()
    assert "leader transfer took too long" in str(results[0])
    assert results[1] == [None]


def test_a_transfer_waits_one_election_timeout_for_a_leader() -> None:
    state, handover, results = asked(WANTED)
    state.leader = 0
    handover.leader_changed()
    handover.tick(999_999_999)
    assert results == [[]]
    handover.tick(1_000_000_000)
    assert "leader transfer took too long" in str(results[0])


def test_a_transfer_to_the_leader_itself_succeeds_at_once() -> None:
    _, handover, results = asked(ME)
    assert results == [[None]]
    handover.tick(2 * NS_PER_S)
    assert results == [[None]]
