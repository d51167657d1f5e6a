"""Which messages of other members go to Raft at once, which join a batch, and which are dropped."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from corum.raft import Entry, Message, MessageType, RaftError
from corum.server.inbox import Inbox
from support.stage import ME, Stage

pytestmark = pytest.mark.interpreted
ENTRIES = [Entry(data=b"x")]
PROPOSAL, APPEND = (Message(kind, entries=ENTRIES) for kind in (MessageType.PROP, MessageType.APP))
HEARTBEAT = Message(MessageType.HEARTBEAT)


@pytest.mark.parametrize(
    ("message", "leader", "facts", "route"),
    [
        (PROPOSAL, ME, {}, "forward check_queued"),
        (PROPOSAL, 0, {"drops_entries": True}, "forward check_queued"),
        (PROPOSAL, 2, {}, "step"),
        (PROPOSAL, ME, {"forward.return_value": False}, "forward step"),
        (Message(MessageType.PROP), ME, {}, "step"),
        (Message(MessageType.PROP, term=3, entries=ENTRIES), ME, {}, "step"),
        (APPEND, 0, {}, "step"),
        (APPEND, 2, {"drops_entries": True}, ""),
        (HEARTBEAT, 2, {"drops_entries": True}, "step join"),
        (HEARTBEAT, 2, {"step.side_effect": RaftError()}, "step"),
    ],
)
def test_the_route_of_a_message(message: Message, leader: int, facts: dict, route: str) -> None:
    stage = Stage()
    stage.raft = parts = Mock(
        leader=leader, is_leader=leader == ME, **{"drops_entries": False} | facts
    )
    Inbox(stage, parts, parts, parts, parts).receive([message, message])
    assert [name for name, _, _ in parts.mock_calls] == route.split() * 2


@pytest.mark.parametrize(("beyond", "is_noted"), [(0, False), (1, True)])
def test_a_commit_index_beyond_the_entries_shows_a_lag(beyond: int, is_noted: bool) -> None:
    stage, commit = Stage().set(leader_committed=0), 7 + len(ENTRIES) + beyond
    stage.raft = parts = Mock(leader=2, is_leader=False, drops_entries=True)
    message = Message(MessageType.APP, index=7, entries=ENTRIES, commit=commit)
    Inbox(stage, parts, parts, parts, parts).receive([message])
    assert stage.state.leader_committed == commit * is_noted
