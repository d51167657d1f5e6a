"""Heartbeats in the middle of a long write."""

from __future__ import annotations

from types import SimpleNamespace

from corum.server.cluster.heartbeats import Heartbeats


def test_a_lone_leader_sends_no_heartbeats() -> None:
    """Nothing is sent when there are no messages; otherwise all of them, once an interval."""
    sent: list[object] = []
    messages: list[str] = []
    context = SimpleNamespace(
        config=SimpleNamespace(tick_ns=10),
        ports=SimpleNamespace(clock_ns=lambda: 5, send=sent.append),
        raft=SimpleNamespace(heartbeats=lambda: messages),
        state=SimpleNamespace(is_leader=True),
    )
    Heartbeats(context).keep_up()
    assert sent == []
    messages.append("beat")
    heartbeats = Heartbeats(context)
    heartbeats.keep_up()
    heartbeats.keep_up()
    assert sent == [["beat"]]
