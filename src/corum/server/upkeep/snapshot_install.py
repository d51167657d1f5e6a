"""Replaces all of this member's state with a snapshot from the leader (peer-wire §3).

The received database is converted to a second backend before Raft sees the snapshot. If Raft
accepts it, commits pause and the `.snap` file and log record are written. Only when both are
durable are the backends swapped and the state reloaded; otherwise a crash could leave the backend
ahead of the log. After a crash before the swap, the next start finishes the installation.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from corum.mvcc.store import Store
from corum.mvcc.watch import WatchHub
from corum.raft import Message, RaftError, RawNode, Snapshot
from corum.server.cluster.cluster_version import Versions
from corum.server.core.key_waiters import Listeners
from corum.server.core.ports import SnapshotStore
from corum.server.core.state import NodeState
from corum.server.upkeep.compactions import Compactions
from corum.server.upkeep.contents import Contents
from corum.server.upkeep.maintenance import Defragmentation
from corum.server.v2.store import V2
from corum.server.writes.backend_commits import Commits
from corum.telemetry.logger import Logger

Done = Callable[[RaftError | None], None]


@dataclass(eq=False, repr=False, kw_only=True)
class Installation:
    """Installs one snapshot at a time. A new offer replaces one that is still waiting."""

    state: NodeState
    raft: RawNode
    contents: Contents
    store: Store
    watch: WatchHub
    listeners: Listeners
    v2: V2
    commits: Commits
    defragmentation: Defragmentation
    compactions: Compactions
    versions: Versions
    logger: Logger
    snapshots: SnapshotStore
    replace_backend: Callable[[Snapshot], None]
    on_members_changed: Callable[[], None]
    _offer: tuple[Message, Done] | None = field(default=None, init=False)
    _installing: bool = field(default=False, init=False)
    """Raft has accepted a snapshot, and its log record is being written."""

    @property
    def active(self) -> bool:
        """Whether a received snapshot is waiting to be passed to Raft."""
        return self._offer is not None

    def offer(self, message: Message, done: Done) -> None:
        """Pass the snapshot to Raft once the backend is idle, then call `done(error or None)`."""
        if self._offer is not None:
            self._offer[1](None)
        self._offer = (message, done)
        self.step()

    def step(self) -> None:
        """Pass the waiting snapshot to Raft if the backend is idle.

        Called each turn while `active`.
        """
        if self._offer is None or self._installing:
            return
        if not self.commits.resting or self.defragmentation.active:
            return
        (message, done), self._offer = self._offer, None
        error: RaftError | None = None
        try:
            self.raft.step(message)
        except RaftError as refused:
            error = refused
        # No commits to the backend from now until `install`. If Raft ignores the snapshot, commits
        # continue at once.
        self._installing = self.raft.raft.log.unstable.snapshot is not None
        self.commits.paused = self._installing
        done(error)

    @property
    def installing(self) -> bool:
        """Whether Raft has accepted a snapshot that is not installed yet."""
        return self._installing

    def keep(self, snapshot: Snapshot) -> None:
        """Persist an accepted snapshot's file and log record before any later write."""
        about = {"incoming-leader-snapshot-index": snapshot.index}
        self.logger("info", "applying snapshot", **about)
        self.snapshots.save_and_record(snapshot)

    def install(self, snapshot: Snapshot) -> None:
        """Replace all state with this snapshot, which is already on disk."""
        self.replace_backend(snapshot)
        self._installing = self.commits.paused = False
        self.contents.replaced()
        self.state.restored(snapshot)
        self.v2.recover(snapshot.data)
        self.compactions.restarted()
        self.watch.restored(self.store)
        self.on_members_changed()
        about = {"incoming-leader-snapshot-index": snapshot.index}
        self.logger("info", "applied snapshot", **about)
        self.versions.leader_changed()
        self.listeners.restored(self.store.reads)
