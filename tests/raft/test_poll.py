"""Whose pre-votes tell a follower that it must apply its changes of members."""

import pytest

from corum.pb.codec.raft_values import ConfChange, ConfChangeType, Entry
from corum.raft.configuration import encode
from corum.raft.poll import Poll

from .network import Network


def poll_after(*, removed=(), added=()) -> Poll:
    raft = Network()[1].node.raft
    log = raft.log
    changes = [ConfChange(type=ConfChangeType.REMOVE_NODE, node_id=one) for one in removed]
    changes += [ConfChange(type=ConfChangeType.ADD_NODE, node_id=one) for one in added]
    for change in changes:
        kind, data = encode(change)
        entry = Entry(term=1, index=log.last_index + 1, type=kind, data=data)
        log.accept(log.last_index, log.last_term(), [entry], entry.index)
    return Poll(raft.configuration, log)


@pytest.mark.parametrize(
    ("granting", "wins"), [((1,), False), ((1, 4), False), ((1, 2), True), ((1, 4, 5), True)]
)
def test_unapplied_additions_may_or_may_not_be_withdrawn(granting, wins: bool) -> None:
    poll = poll_after(added=(4, 5))
    assert [poll.record(member, True) for member in granting][-1] == wins


@pytest.mark.parametrize("added", [(4, 5), (5, 4), (4, *range(5, 40))])
def test_a_replacement_counts_beside_additions_that_may_be_withdrawn(added) -> None:
    poll = poll_after(removed=[3], added=added)
    assert 4 in poll.asked
    assert not poll.record(1, True)
    assert not poll.record(2, False)
    assert not poll.record(99, True)
    assert poll.record(4, True)
