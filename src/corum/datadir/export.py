"""`etcdutl export`: converts a corum member's data directory into one for Go etcd.

The copy is the same member, with the same ids, vote and membership. Keys go into a bbolt file, and
v2 keys and members into a snapshot at the backend's index. Only later entries stay in the log,
unchanged, because the member may have acknowledged them to its leader. So Go etcd need not replay
entries that only corum or etcd up to 3.5 understands.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import Any, Final

from corum import v2store
from corum.backend import schema
from corum.backend.bbolt import write_database
from corum.backend.lmdb_read import LmdbFile
from corum.backend.saved import position_in
from corum.common.files import write_file
from corum.datadir.rewriting import NOTHING, image_with, new_directory
from corum.datadir.stopped import (
    MEMBER_LISTS,
    Log,
    database_of,
    read_log,
    v2_store_after,
)
from corum.membership.members import Member
from corum.pb.codec.raft_values import ConfState, Snapshot
from corum.v2store import CLUSTER_PREFIX, MEMBERS_PREFIX, REMOVED_PREFIX, Request
from corum.v2store.store import Store
from corum.wal import DataDir, SnapshotFiles, Wal, WalSnapshot

_VERSION: Final = f"{CLUSTER_PREFIX}/version"
_UNFINISHED: Final = b"`etcdutl export` has not finished: delete this directory and repeat it.\n"
"""Stands in for the database until the last step. Go's etcd refuses it, and would start empty on a
directory without one."""

Rows = dict[str, dict[bytes, bytes]]
"""The rows of small buckets, by bucket."""


def export(source: DataDir, target: DataDir, *, with_v2: bool) -> None:
    """Write `target` from the locked `source`, whole or not at all.

    Raises OSError, WalError, BboltError, BackendError, ValueError (not a corum directory, or
    damaged).
    """
    if not source.backend.exists():
        raise ValueError(f"{source.backend} does not exist: this is not a corum data directory")
    if database_of(source) != source.backend:
        raise ValueError(f"{source.bbolt} is newer than corum's database: start the member first")
    with new_directory(target, source):
        write_file(target.bbolt, [_UNFINISHED])
        log = read_log(source)
        with LmdbFile(source.backend) as saved:
            index = position_in(saved)[0]
            rows = {
                bucket.name.decode(): _rows(bucket)
                for bucket in saved.buckets()
                if _is_metadata(bucket)
            }
            _write_log(target, log, _snapshot_at(log, index, rows, with_v2=with_v2))
            write_database(target.bbolt, image_with(saved, NOTHING))


def _is_metadata(bucket: Any) -> bool:
    """Whether a bucket holds member or cluster metadata."""
    return bucket.name.decode() in (
        schema.META,
        schema.MEMBERS,
        schema.MEMBERS_REMOVED,
        schema.CLUSTER,
    )


def _rows(bucket: Any) -> dict[bytes, bytes]:
    return {key: value for rows in bucket.scan() for key, value in rows}


def _snapshot_at(log: Log, index: int, rows: Rows, *, with_v2: bool) -> Snapshot:
    """Build a Raft snapshot of the v2 store and the membership at the backend's index."""
    known = log.snapshot or Snapshot()
    if index < known.index:
        raise ValueError(f"the backend (at {index}) is older than the snapshot (at {known.index})")
    entries = [entry for entry in log.replay.entries if entry.index <= index]
    if index > known.index and (not entries or entries[-1].index != index):
        raise ValueError(f"the log ends before the backend's entry {index}")
    listed = [key for name in MEMBER_LISTS for key in rows.get(name, {})]
    store = v2_store_after(log.snapshot, entries, listed, index) if with_v2 else Store()
    _correct_members(store, rows)
    term = entries[-1].term if entries else known.term
    return Snapshot(index, term, _conf_state(rows), v2store.capture(store).encode())


def _conf_state(rows: Rows) -> ConfState:
    """A database that comes from Go etcd 3.4 has only the member list."""
    if stored := rows[schema.META].get(schema.CONF_STATE):
        found: Any = json.loads(stored)
        return ConfState(tuple(found["voters"]), tuple(found.get("learners", ())))
    members = [Member.from_json(row) for row in rows[schema.MEMBERS].values()]
    voters = sorted(member.id for member in members if not member.is_learner)
    learners = sorted(member.id for member in members if member.is_learner)
    return ConfState(tuple(voters), tuple(learners))


def _correct_members(store: Store, rows: Rows) -> None:
    """Correct the member list from the backend: the log may be incomplete or hold refused
    changes. Values that are already set are not written again."""
    members = [Member.from_json(row) for row in rows.get(schema.MEMBERS, {}).values()]
    wanted = dict(_raft_attributes(member) for member in members)
    wanted |= dict(_attributes(m.id, m.name, m.client_urls) for m in members if m.started)
    for key in rows.get(schema.MEMBERS_REMOVED, {}):
        wanted[f"{REMOVED_PREFIX}/{key.decode()}"] = "removed"
    version = rows.get(schema.CLUSTER, {}).get(b"clusterVersion")
    if version is not None:
        wanted[_VERSION] = version.decode()
    find = store.tree.find_or_none
    listed = find(MEMBERS_PREFIX, 0)
    for name in set((listed and listed.children) or ()) - {f"{one.id:x}" for one in members}:
        request = Request("DELETE", f"{MEMBERS_PREFIX}/{name}", dir=True, recursive=True)
        v2store.apply(store, request, now_ns=0)
    for path, text in wanted.items():
        if (node := find(path, 0)) is None or node.value != text:
            v2store.apply(store, Request("PUT", path, text), now_ns=0)


def _raft_attributes(member: Member) -> tuple[str, str]:
    body: dict[str, object] = {"peerURLs": member.peer_urls}
    if member.is_learner:
        body["isLearner"] = True
    return f"{MEMBERS_PREFIX}/{member.id:x}/raftAttributes", _json(body)


def _attributes(member: int, name: str, client_urls: Iterable[str]) -> tuple[str, str]:
    body = {"name": name, "clientURLs": list(client_urls)}
    return f"{MEMBERS_PREFIX}/{member:x}/attributes", _json(body)


def _write_log(target: DataDir, log: Log, snapshot: Snapshot) -> None:
    """Write the snapshot and then the log after it, keeping the member's identity."""
    SnapshotFiles(target.snap).save(snapshot)
    state = log.replay.hard_state
    state = type(state)(state.term, state.vote, max(state.commit, snapshot.index))
    Wal.create(
        target.wal,
        log.replay.metadata,
        hard_state=state,
        entries=[entry for entry in log.replay.entries if entry.index > snapshot.index],
        snapshot=WalSnapshot(snapshot.index, snapshot.term, snapshot.conf_state),
    ).close()


def _json(body: object) -> str:
    return json.dumps(body, separators=(",", ":"))
