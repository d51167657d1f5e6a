"""Heartbeats in the middle of a long write."""

from __future__ import annotations

from itertools import count
from types import SimpleNamespace

from corum.server.cluster.heartbeats import Heartbeats
from raft.network import Network


def test_a_lone_leader_sends_no_heartbeats() -> None:
    """Nothing is sent when there are no messages; otherwise all of them, once an interval."""
    sent: list[object] = []
    messages: list[str] = []
    context = SimpleNamespace(
        config=SimpleNamespace(tick_ns=10),
        ports=SimpleNamespace(clock_ns=lambda: 5, send=sent.append),
        raft=SimpleNamespace(heartbeats=lambda: messages),
        state=SimpleNamespace(),
    )
    Heartbeats(context).keep_up()
    assert sent == []
    messages.append("beat")
    heartbeats = Heartbeats(context)
    heartbeats.keep_up()
    heartbeats.keep_up()
    assert sent == [["beat"]]


def test_a_leader_stays_while_its_followers_apply_a_long_write() -> None:
    """Their answers count for the quorum check, but confirm no read."""
    network = Network()
    leader, follower = network.elect(1), network[2]
    ports = SimpleNamespace(clock_ns=count().__next__, send=follower.sent.extend)
    config, state = SimpleNamespace(tick_ns=1), SimpleNamespace(is_leader=False)
    busy = Heartbeats(SimpleNamespace(config=config, ports=ports, raft=follower.node, state=state))
    leader.node.read_index(b"read")
    for _ in range(3 * leader.node.raft.config.election_ticks):
        leader.node.tick()
        busy.keep_up()
        for message in follower.sent:
            network.deliver(message)
        follower.sent.clear()
    leader.handle_ready()
    assert leader.node.is_leader
    assert not leader.reads
