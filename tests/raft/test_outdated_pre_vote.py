"""A pre-candidate that learns of a newer term need not wait for another election timeout."""

from __future__ import annotations

from random import Random

from corum.raft import (
    Config,
    ConfState,
    MemoryStorage,
    Message,
    MessageType,
    RawNode,
    Role,
    Snapshot,
)


def test_the_pre_vote_is_repeated_at_the_next_tick() -> None:
    storage = MemoryStorage()
    storage.apply_snapshot(Snapshot(index=1, term=1, conf_state=ConfState(voters=(1, 2, 3))))
    node = RawNode(Config(id=1, rng=Random(1)), storage)
    node.campaign()
    node.step(Message(MessageType.PRE_VOTE_RESP, to=1, sender=2, term=5, reject=True))
    node.tick()
    assert (node.raft.role, node.raft.term) == (Role.PRE_CANDIDATE, 5)
