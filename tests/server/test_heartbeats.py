"""Heartbeats in the middle of a long write."""

from __future__ import annotations

from types import SimpleNamespace

from corum.server.cluster.heartbeats import Heartbeats


def test_a_lone_leader_sends_no_heartbeats() -> None:
    """Nothing is sent when there are no messages; otherwise all of them, once an interval."""
    sent: list[object] = []
    messages: list[str] = []
    clock = SimpleNamespace(clock_ns=lambda: 5)
    raft = SimpleNamespace(heartbeats=lambda: messages)
    Heartbeats(SimpleNamespace(is_leader=True), raft, clock, sent.append, 10).keep_up()
    assert sent == []
    messages.append("beat")
    heartbeats = Heartbeats(SimpleNamespace(is_leader=True), raft, clock, sent.append, 10)
    heartbeats.keep_up()
    heartbeats.keep_up()
    assert sent == [["beat"]]
