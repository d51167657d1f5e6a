"""Creates or loads a member's state, depending on the content of its data directory.

A new member computes ids from its flags and writes one configuration-change entry per initial
member at term 1, committed (peer-wire §5). A restarted one ignores those flags: ids come from the
log, members from the backend.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from corum.backend import schema
from corum.backend.backend import Backend
from corum.common.values import ClusterId, MemberId, value
from corum.daemon import received_databases
from corum.datadir.force_new_cluster import make_sole_member
from corum.membership import bootstrap
from corum.membership.members import Member, Members
from corum.mvcc.rebuild import needs_index, rebuild_index
from corum.raft import (
    HardState,
    LogLost,
    MemoryStorage,
    Snapshot,
)
from corum.wal import (
    SEGMENT_BYTES,
    DataDir,
    SnapshotFiles,
    Wal,
    WalBehindBackend,
    WalSnapshot,
    WalTorn,
    newest_snapshot,
    repair,
)
from corum.wal.codec import decode_metadata, encode_metadata


@value
class Booted:
    """Everything that a node starts from."""

    members: Members
    storage: MemoryStorage
    wal: Wal | None
    fresh: bool


def new_members(
    initial_cluster: Mapping[str, Sequence[str]], token: str, name: str, advertised: Sequence[str]
) -> bootstrap.FirstList:
    """Return the initial member list of a static cluster. Raises BootstrapError."""
    return bootstrap.static(initial_cluster, token, name, advertised)


def create(data: DataDir, first: bootstrap.FirstList, segment_bytes: int = SEGMENT_BYTES) -> Booted:
    """Create and sync a new member's log atomically, including the initial members."""
    state, entries = bootstrap.first_entries(first)
    wal = Wal.create(
        data.wal,
        encode_metadata(first.local, first.cluster),
        hard_state=state,
        entries=entries,
        segment_bytes=segment_bytes,
    )
    booted = in_memory(first)
    return Booted(booted.members, booted.storage, wal, True)


def join(data: DataDir, first: bootstrap.FirstList, segment_bytes: int = SEGMENT_BYTES) -> Booted:
    """Create an empty log for a member that joins a running cluster. The leader will fill it."""
    wal = Wal.create(
        data.wal, encode_metadata(first.local, first.cluster), segment_bytes=segment_bytes
    )
    return Booted(Members(first.cluster, first.local), MemoryStorage(), wal, True)


def in_memory(first: bootstrap.FirstList) -> Booted:
    """Create a new member without a log on disk."""
    state, entries = bootstrap.first_entries(first)
    storage = MemoryStorage()
    storage.append(entries)
    storage.set_hard_state(state)
    return Booted(Members(first.cluster, first.local), storage, None, True)


def restart(
    data: DataDir,
    backend: Backend,
    segment_bytes: int = SEGMENT_BYTES,
    *,
    force_new_cluster: bool = False,
    sync: bool = True,
) -> Booted:
    """Load an existing member from its newest snapshot and the log after it.

    `force_new_cluster` removes all other members. `sync` is False for `--unsafe-no-fsync`.
    Raises WalError (damaged, missing, locked or short files), BackendError, LogLost.
    """
    files = SnapshotFiles(data.snap)
    try:
        wal, snapshot = _open_newest(data, files, segment_bytes)
    except WalTorn:
        repair(data.wal)
        # The repair may have removed the snapshot's record, if it was never synced.
        wal, snapshot = _open_newest(data, files, segment_bytes)
    try:
        # Do this only after the repair. If that removed the snapshot's record, installing the
        # snapshot would put the backend ahead of the log.
        if snapshot is not None and snapshot.index > received_databases.consistent_index(backend):
            received_databases.take_over(files.database_path(snapshot.index), backend, snapshot)
        # an older release wrote another index layout, or a crash interrupted the rebuild
        if needs_index(backend):
            rebuild_index(backend)
        applied = received_databases.consistent_index(backend)
        stored = [Member.from_json(row) for _, row in backend.range(schema.MEMBERS)]
        assert wal.replay is not None
        local, _ = decode_metadata(wal.replay.metadata or b"")
        is_alone = force_new_cluster or all(one.id == local or one.is_learner for one in stored)
        last = (snapshot.index if snapshot else 0) + len(wal.replay.entries)
        _check_log(data, last, applied, is_alone=is_alone, sync=sync)
        if force_new_cluster:
            make_sole_member(wal, snapshot, applied, stored)
        return resumed(wal, snapshot, backend)
    except BaseException:
        wal.close()
        raise


def _check_log(data: DataDir, last: int, applied: int, *, is_alone: bool, sync: bool) -> None:
    """Refuse a log that ends before the backend's last entry, unless a leader can safely refill it.

    A sole voter would reuse the missing indexes for new writes, and skip those as already applied.
    In a larger cluster, a member that has lost entries could vote for a candidate that lacks
    acknowledged writes.
    """
    text = f"the log in {data.wal} ends at entry {last}, but the database holds entry {applied}"
    if is_alone and applied > last:
        raise WalBehindBackend(text)
    if sync and has_lost_entries(data, last, applied):
        raise LogLost(text)


def has_lost_entries(data: DataDir, last: int, applied: int) -> bool:
    """Whether a log that ends at entry `last` has lost synced entries.

    corum applies only synced entries, so the backend's index `applied` proves such a loss. A
    database from Go etcd proves nothing, because Go etcd may apply an entry while writing it.
    """
    return applied > last and applied > received_databases.taken_over_index(data)


def _open_newest(
    data: DataDir, files: SnapshotFiles, segment_bytes: int
) -> tuple[Wal, Snapshot | None]:
    """Open the log at its newest recorded snapshot, and return both. Raises WalError."""
    snapshot = newest_snapshot(data.wal, files)
    start = WalSnapshot(snapshot.index, snapshot.term) if snapshot else WalSnapshot()
    return Wal.open(data.wal, start, segment_bytes=segment_bytes), snapshot


def resumed(wal: Wal, snapshot: Snapshot | None, backend: Backend) -> Booted:
    """Build the boot state from a log opened at `snapshot`. Consumes `wal.replay`."""
    replay = wal.replay
    assert replay is not None
    wal.replay = None
    local, cluster = decode_metadata(replay.metadata or b"")
    storage = MemoryStorage()
    if snapshot is not None:
        storage.apply_snapshot(snapshot)
    state = replay.hard_state
    if snapshot is not None and state.commit < snapshot.index:
        # The member crashed between writing the record of a leader's snapshot and the hard state
        # after it.
        state = HardState(max(state.term, snapshot.term), state.vote, snapshot.index)
    last = replay.entries[-1].index if replay.entries else state.commit
    done = min(received_databases.consistent_index(backend), last)
    if state.commit < done:
        # Entries in the backend are committed even if the log does not say so, because the commit
        # index is written late (decision 0003). Waiting for a leader to confirm them would leave
        # the backend, and snapshots sent from it, ahead of the applied index.
        state = HardState(state.term, state.vote, done)
    storage.set_hard_state(state)
    storage.append(replay.entries)
    members = Members(ClusterId(cluster), MemberId(local))
    members.restore(
        backend.range(schema.MEMBERS),
        backend.range(schema.MEMBERS_REMOVED),
        backend.range(schema.CLUSTER),
    )
    return Booted(members, storage, wal, False)
