"""Clients wait when a part of the member cannot keep up."""

from typing import Any

from corum.pb import rpc
from corum.server.writes import operations as op
from support.lone_node import Lone

LIMIT = 5


def put(number: int) -> Any:
    return rpc.PutRequest(key=b"k%d" % number, value=b"v")


def queue(member: Lone, number: int) -> None:
    request = put(number)
    member.node.proposals.add(op.PUT, request.SerializeToString(), request, number)


def test_proposals_wait_for_a_backend_that_does_not_keep_up() -> None:
    """They wait when four batches are queued behind the current one, until the disk catches up."""
    member = Lone(batch_operations_max=LIMIT)
    node = member.node
    for number in range(40):  # turns in which no worker works
        node.loop.begin(member.now_ns)
        queue(member, number)
        node.loop.end()
    assert node.commits.in_flight
    assert LIMIT <= node.backend.pending_operations <= 4 * LIMIT + 2
    assert len(member.transport.replies) < 40
    assert node.proposals.queued
    member.turn()
    assert len(member.transport.replies) == 40
    assert not node.proposals.queued


def test_a_compaction_is_answered_only_when_its_own_rows_are_deleted() -> None:
    """The end of an earlier compaction must not answer a later one."""
    member = Lone(compaction_rows=1)
    node = member.node
    for number in range(6):
        member.propose(op.PUT, put(number % 2))
    heard: list[int] = []
    member.now_ns += 1_000_000
    node.store.compact(3)
    node.compactions.when_done(lambda: heard.append(3))
    node.store.compact(5)
    node.compactions.when_done(lambda: heard.append(5))
    node.compactions.finished(3)
    assert heard == [3]
    for _ in range(20):
        member.turn(100)
    assert heard == [3, 5]
