"""Reads the changes of members from a log, without applying it."""

from __future__ import annotations

from corum.pb import raftpb
from corum.raft import Entry, EntryType, Snapshot


def members_after(snapshot: Snapshot | None, entries: list[Entry]) -> set[int]:
    """Return the ids of all voters and learners after applying `entries` to `snapshot`."""
    members: set[int] = set()
    if snapshot is not None:
        members = {*snapshot.conf_state.voters, *snapshot.conf_state.learners}
    for entry in entries:
        if entry.type == EntryType.CONF_CHANGE:
            change = raftpb.ConfChange.FromString(entry.data)
            if change.type == raftpb.ConfChangeRemoveNode:
                members.discard(change.node_id)
            elif change.type != raftpb.ConfChangeUpdateNode:
                members.add(change.node_id)
    return members
