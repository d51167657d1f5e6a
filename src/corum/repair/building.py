"""Writes the data of a recovered cluster's first member.

Functions raise BackendError, BboltError, WalError, ValueError and OSError.
"""

from __future__ import annotations

import json
import secrets
import shutil
from dataclasses import replace
from pathlib import Path

from corum import _transport, v2store
from corum.backend import schema
from corum.backend.lmdb_read import LmdbFile, is_lmdb
from corum.backend.saved import open_saved
from corum.common.values import MIB
from corum.config import Config
from corum.daemon.runtime import Runtime
from corum.daemon.settings import lone_settings, node_config_of
from corum.datadir.restore import TERM, write_member
from corum.datadir.rewriting import Edit, edit_lmdb
from corum.datadir.stopped import current_v2_store
from corum.membership import bootstrap
from corum.membership.lineage import REPLACED_MAX, Lineage, Successor
from corum.peer.links import NOWHERE
from corum.raft import ConfState, Entry, EntryType, HardState, Snapshot
from corum.repair.choice import Plan
from corum.repair.stored import Stored, last_change_in, lineage_in, revision_in, rows_in
from corum.telemetry.logger import no_log
from corum.v2store import MEMBERS_PREFIX, REMOVED_PREFIX
from corum.v2store.store import Store as V2Store
from corum.wal import DataDir, SnapshotFiles, Wal, WalSnapshot


def write(
    new: DataDir, config: Config, database: Path, v2: V2Store | None, plan: Plan
) -> tuple[Successor, int]:
    """Make the only member of a new cluster, as planned.

    Return that cluster, and the revision of the database.
    """
    urls = config.initial_advertise_peer_urls
    first = bootstrap.static({config.name: urls}, secrets.token_hex(16), config.name, urls)
    with open_saved(database) as saved:
        had, last_change = revision_in(saved), last_change_in(saved)
        replaced = tuple(dict.fromkeys((*plan.lineage.replaced, *lineage_in(saved).replaced)))
        removed = rows_in(saved, schema.MEMBERS_REMOVED)
    lineage = Lineage(replaced[:REPLACED_MAX], plan.lineage.time_ns, plan.lineage.revision)
    removed |= {b"%x" % member: b"removed" for member in plan.removed}
    new.create()
    write_member(new, first, database, max(plan.revision, had + 1) - last_change)
    meta = {schema.REPLACES: lineage.encode().encode()}
    rows = {schema.META: meta, schema.MEMBERS_REMOVED: removed}
    # Alarms name the old members.
    edit_lmdb(new.backend, Edit(rows, frozenset((schema.ALARM,))))
    if v2 is not None:
        voters = ConfState(voters=(first.local,))
        SnapshotFiles(new.snap).save(Snapshot(1, TERM, voters, _with_members(v2, first)))
    return Successor(first.cluster, lineage, first.members), had


def _with_members(v2: V2Store, first: bootstrap.FirstList) -> bytes:
    """Encode the v2 store with the new cluster's members in place of the old."""
    for path in (MEMBERS_PREFIX, REMOVED_PREFIX):
        v2store.apply(v2, v2store.Request("DELETE", path, dir=True, recursive=True), now_ns=0)
    urls = json.dumps({"peerURLs": first.members[0].peer_urls}, separators=(",", ":"))
    v2.create(f"{MEMBERS_PREFIX}/{first.local:x}/raftAttributes", urls, now_ns=0)
    return v2store.capture(v2).encode()


def v2_store(found: Stored) -> V2Store | None:
    """Return the v2 store after all entries of a member's log."""
    return current_v2_store(found.log, found.standing.index) if found.log else None


def apply_log(found: Stored, scratch: DataDir, config: Config) -> Path:
    """Return a database that has all entries of a member's log, committed or not.

    A follower hears that an entry is committed only after its client does, so any entry may be an
    acknowledged write. A copy of the member applies them, cut off from all others.
    """
    log, database = found.log, found.database
    if log is None or (database is not None and not found.standing.unapplied):
        if database is None:
            raise ValueError(found.standing.fault)
        return database
    scratch.create()
    if database is not None and is_lmdb(database):
        with LmdbFile(database) as saved:
            saved.copy_to(scratch.backend)
    elif database is not None:
        scratch.bbolt.touch(0o600)
        shutil.copyfile(database, scratch.bbolt)
    start = None
    if (snapshot := log.snapshot) is not None:
        SnapshotFiles(scratch.snap).save(snapshot)
        start = WalSnapshot(snapshot.index, snapshot.term, snapshot.conf_state)
    # A late change of members might remove this one, and none of them matters any more.
    known = max(found.applied, log.replay.hard_state.commit if not found.applied else 0)
    entries = [
        one if one.type == EntryType.NORMAL or one.index <= known else Entry(one.term, one.index)
        for one in log.replay.entries
    ]
    state = HardState(max(log.replay.hard_state.term, found.standing.term), 0, found.standing.index)
    Wal.create(
        scratch.wal,
        log.replay.metadata,
        hard_state=state,
        entries=entries,
        snapshot=start,
        segment_bytes=MIB,
    ).close()
    _run_alone(scratch, config)
    return scratch.backend


class _Alone(Runtime):
    """A member that reaches no other, and stops as soon as it could serve."""

    def published(self) -> None:
        self.stop()

    def _connect(self, url: str) -> _transport.Channel:
        return super()._connect(NOWHERE)


def _run_alone(data: DataDir, config: Config) -> None:
    """Run the member as a cluster of its own, without listeners, until it has applied its log."""
    own = node_config_of(config)
    settings = lone_settings(
        replace(own, auto_compaction=None, is_replica=False, promotes_itself=False),
        DataDir(data.path),
        initial_advertise_peer_urls=config.initial_advertise_peer_urls,
        force_new_cluster=True,
        max_learners=config.max_learners,
        emulate_version=config.emulate_version,
    )
    runtime = _Alone(settings, no_log, embedded=True)
    runtime.run()
    if runtime.failure is not None:
        raise ValueError(f"its log cannot be applied: {runtime.failure}")
