"""Whose pre-votes tell a follower that it must apply its changes of members."""

import pytest

from corum.pb.codec.raft_values import ConfChange, ConfChangeType, Entry
from corum.raft.configuration import encode
from corum.raft.poll import Poll

from .network import Network


@pytest.mark.parametrize(
    ("granting", "wins"), [((1,), False), ((1, 4), False), ((1, 2), True), ((1, 4, 5), True)]
)
def test_unapplied_additions_may_or_may_not_be_withdrawn(granting, wins: bool) -> None:
    raft = Network()[1].node.raft
    log = raft.log
    for member in (4, 5):
        kind, data = encode(ConfChange(type=ConfChangeType.ADD_NODE, node_id=member))
        entry = Entry(term=1, index=log.last_index + 1, type=kind, data=data)
        log.accept(log.last_index, log.last_term(), [entry], entry.index)
    poll = Poll(raft.configuration, log)
    assert [poll.record(member, True) for member in granting][-1] == wins
