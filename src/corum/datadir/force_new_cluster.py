"""`--force-new-cluster`: makes this member the only one in its cluster (peer-wire §9).

Committed changes that remove all other members are appended to the log. The cluster keeps its id.
This is irreversible: any surviving members become a separate cluster.

The commit index reaches the disk later than the entries, so the last entries may be acknowledged
writes. They are kept, as a new leader would keep them. Go's etcd drops them.
"""

from __future__ import annotations

from dataclasses import replace

from corum.common import system
from corum.common.values import MemberId
from corum.membership.members import Member
from corum.pb import etcdserver, raftpb
from corum.raft import ConfChange, ConfChangeType, Entry, EntryType, HardState, Snapshot, encode
from corum.server.core.members_in_log import members_after
from corum.wal import Wal
from corum.wal.errors import naming
from corum.wal.segments import write_all


def make_sole_member(
    wal: Wal, snapshot: Snapshot | None, consistent_index: int, stored: list[Member]
) -> None:
    """Rewrite the membership in the log, durably, and in its replayed entries.

    `stored` is the backend's member list, as of `consistent_index`.
    """
    found = wal.replay
    assert found is not None
    local = etcdserver.Metadata.FromString(found.metadata).NodeID
    state = found.hard_state
    last = found.entries[-1].index if found.entries else snapshot.index if snapshot else 0
    known = max(state.commit, consistent_index)
    # A change of members that may never have happened ends the log.
    unsure = (e.index for e in found.entries if e.index > known and e.type != EntryType.NORMAL)
    commit = next(unsure, last + 1) - 1
    kept = [entry for entry in found.entries if entry.index <= commit]
    members = members_after(snapshot, kept)
    changes: list[ConfChange] = []
    if local not in members:  # add this member first, because a cluster always needs a voter
        context = Member(MemberId(local), ["http://localhost:2380"]).to_json()
        changes.append(ConfChange(ConfChangeType.ADD_NODE, local, context))
    elif learner := _as_learner(local, stored, [e for e in kept if e.index > consistent_index]):
        context = Member(learner.id, learner.peer_urls).to_json(promote=True)
        changes.append(ConfChange(ConfChangeType.ADD_NODE, local, context))
    changes += [
        ConfChange(ConfChangeType.REMOVE_NODE, member)
        for member in sorted(members)
        if member != local
    ]
    if kept and kept[-1].term > state.term:  # a crash cut off the hard state behind these entries
        state = HardState(kept[-1].term, 0, state.commit)
    added = [
        Entry(state.term, commit + place, *encode(change))
        for place, change in enumerate(changes, 1)
    ]
    state = HardState(state.term, state.vote, commit + len(added))
    write = wal.save(state, added, must_sync=True)
    assert write is not None
    with naming(wal.path):
        write_all(write.fd, write.data)
        system.sync(write.fd)
    wal.replay = replace(found, hard_state=state, entries=[*kept, *added])


def _as_learner(local: int, stored: list[Member], unapplied: list[Entry]) -> Member | None:
    """Return this member if it may still be a learner. A second promotion would be a no-op."""
    learner = next((one for one in stored if one.id == local and one.is_learner), None)
    for entry in unapplied:
        if entry.type == EntryType.CONF_CHANGE:
            change = raftpb.ConfChange.FromString(entry.data)
            if change.node_id == local and change.type == raftpb.ConfChangeAddLearnerNode:
                learner = Member.from_json(change.context)
    return learner
