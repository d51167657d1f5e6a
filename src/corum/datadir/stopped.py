"""Reads the log and snapshots of a stopped corum or Go member.

Nothing here writes. A torn last write, left by a crash or a running member, is ignored.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Any

from google.protobuf.message import DecodeError

from corum import v2store
from corum.backend import schema
from corum.backend.saved import Saved, open_saved, value_in
from corum.common.values import ClusterId, MemberId, value
from corum.membership.members import Member, Members
from corum.pb import raftpb
from corum.pb.codec.log import decode_metadata
from corum.pb.codec.raft_values import Entry, EntryType, Snapshot
from corum.pb.lenient import internal_request
from corum.server.cluster.v2_members import V2Members
from corum.server.core.members_in_log import members_after
from corum.server.core.v2_entries import decode as decode_v2
from corum.server.v2.store import AUTH_PREFIX
from corum.v2store import CLUSTER_PREFIX, KEYS_PREFIX, Request
from corum.v2store.store import Store
from corum.v2store.tree import Node
from corum.wal import DataDir, Replay, SnapshotFiles, WalSnapshot, newest_snapshot
from corum.wal.replay import replay, segments_from


@value
class Log:
    """The newest snapshot and the entries after it."""

    snapshot: Snapshot | None
    replay: Replay

    def committed(self, consistent_index: int) -> list[Entry]:
        """Return the committed entries; all entries for a single member, which will commit them."""
        entries = self.replay.entries
        if len(members_after(self.snapshot, entries)) <= 1:
            return entries
        commit = max(self.replay.hard_state.commit, consistent_index)
        return [entry for entry in entries if entry.index <= commit]

    def peers(self) -> list[Member]:
        """Return the other members, with only their ids and peer URLs. Raises ValueError."""
        local, cluster = decode_metadata(self.replay.metadata)
        own = Members(ClusterId(cluster), MemberId(local))
        named = list(V2Members(v2_store_of(self.snapshot), own, time.time_ns).members_then())
        for entry in self.replay.entries:
            if entry.type == EntryType.CONF_CHANGE:
                change = raftpb.ConfChange.FromString(entry.data)
                named.append(Member.from_json(change.context or "{}", change.node_id))
        urls = {one.id: one.peer_urls for one in named if one.peer_urls}  # a promotion has none
        others = members_after(self.snapshot, self.replay.entries) - {local}
        return [Member(member, urls[member]) for member in urls if member in others]


def read_log(data: DataDir) -> Log:
    """Read the newest snapshot and the log after it. Raises WalError, OSError."""
    snapshot = newest_snapshot(data.wal, SnapshotFiles(data.snap), rename=False)
    start = WalSnapshot(snapshot.index, snapshot.term) if snapshot else WalSnapshot()
    segments = segments_from(data.wal, start.index)
    return Log(snapshot, replay(segments, start, forgive_torn=True))


def open_backend(data: DataDir) -> Saved:
    """Open the backend, preferring LMDB to bbolt. Raises OSError, BboltError, BackendError."""
    return open_saved(data.backend if data.backend.exists() else data.bbolt)


def consistent_index(saved: Saved) -> int:
    """Return the index of the last entry applied to the backend."""
    return schema.from_u64(value_in(saved, schema.META, schema.CONSISTENT_INDEX))


def applied_term(saved: Saved) -> int:
    """Return the term of the last entry applied to the backend."""
    return schema.from_u64(value_in(saved, schema.META, schema.TERM))


def request_of(entry: Entry) -> Request | Any | None:
    """Decode an entry into a v2 `Request` or an InternalRaftRequest.

    Returns None for empty entries and configuration changes. Raises ValueError for invalid data.
    """
    if entry.type != EntryType.NORMAL or not entry.data:
        return None
    try:
        return internal_request(entry.data)
    except DecodeError:
        pass
    try:
        return decode_v2(entry.data)[1]
    except DecodeError as error:
        raise ValueError(f"entry {entry.index} holds no request") from error


def v2_requests(entries: list[Entry]) -> Iterator[Request]:
    """Yield the v2 requests in `entries`."""
    for entry in entries:
        request = request_of(entry)
        if isinstance(request, Request):
            yield request


def v2_store_of(snapshot: Snapshot | None) -> Store:
    """Return the v2 store in a `.snap` file; an empty one if there is none. Raises ValueError."""
    store = Store()
    if snapshot is not None and len(snapshot.data) > len(b"{}"):
        v2store.recover(store, snapshot.data)
    return store


def current_v2_store(log: Log, consistent_index: int) -> Store:
    """Return the v2 store after every committed entry. Raises ValueError."""
    store = v2_store_of(log.snapshot)
    for request in v2_requests(log.committed(consistent_index)):
        v2store.apply(store, request, now_ns=0)
    return store


def has_v2_content(store: Store) -> bool:
    """Whether there is anything but members: keys, or users and roles of the v2 API."""
    for name, root in (store.tree.root.children or {}).items():
        if f"/{name}" == CLUSTER_PREFIX:
            continue
        if f"/{name}" == KEYS_PREFIX and root.children:
            return True
        if f"/{name}" == AUTH_PREFIX and _has_auth_data(root):
            return True
    return False


def _has_auth_data(root: Node) -> bool:
    """Whether there are users or roles. Empty directories and `enabled` = false remain when all
    were deleted."""
    children = root.children or {}
    enabled = children.get("enabled")
    if enabled is not None and enabled.value not in ("", "false"):
        return True
    return any(node.children for node in children.values())
