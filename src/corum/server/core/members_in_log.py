"""Reads the changes of members from a log, without applying it."""

from __future__ import annotations

from corum.pb import raftpb
from corum.raft import Entry, EntryType, MemoryStorage, Snapshot


def members_after(snapshot: Snapshot | None, entries: list[Entry]) -> set[int]:
    """Return the ids of all voters and learners after applying `entries` to `snapshot`."""
    members: set[int] = set()
    if snapshot is not None:
        members = {*snapshot.conf_state.voters, *snapshot.conf_state.learners}
    for entry in entries:
        if entry.type == EntryType.CONF_CHANGE:
            _apply(entry, members)
    return members


def left_alone_at(storage: MemoryStorage, commit: int, local: int) -> int:
    """Return the index of the last committed removal that leaves no other member, or 0."""
    snapshot, index = storage.snapshot(), 0
    if commit <= snapshot.index:
        return 0
    members = members_after(snapshot, [])
    for entry in storage.entries(snapshot.index + 1, min(commit, storage.last_index()) + 1):
        if entry.type == EntryType.CONF_CHANGE:
            kind = _apply(entry, members)
            if kind == raftpb.ConfChangeRemoveNode and members <= {local}:
                index = entry.index
    return index


def _apply(entry: Entry, members: set[int]) -> int:
    """Apply a change to `members`, and return its type."""
    change = raftpb.ConfChange.FromString(entry.data)
    if change.type == raftpb.ConfChangeRemoveNode:
        members.discard(change.node_id)
    elif change.type != raftpb.ConfChangeUpdateNode:
        members.add(change.node_id)
    return change.type
