"""Work at the end of each turn, after clients' requests: commits, watchers, and slices of long
work."""

from __future__ import annotations

from corum.server.core.context import NodeContext
from corum.server.upkeep.defragmentation import DEFRAGMENT_POLL_NS
from corum.server.upkeep.log_snapshots import Snapshotting
from corum.server.upkeep.maintenance import Maintenance
from corum.server.upkeep.snapshot_install import Installation
from corum.server.writes.apply import Applier
from corum.server.writes.backend_commits import Commits


class Upkeep:
    """Runs a slice of each background task that has work to do."""

    def __init__(
        self,
        context: NodeContext,
        applier: Applier,
        commits: Commits,
        maintenance: Maintenance,
        snapshotting: Snapshotting,
        installation: Installation,
    ) -> None:
        self.state = context.state
        self.out = context.out
        self.store = applier.store
        self.watch = applier.watch
        self.changes = applier.changes
        self.commits = commits
        self.snapshotting = snapshotting
        self.defragmentation = maintenance.defragmentation
        self.compactions = maintenance.compactions
        self.installation = installation

    def step(self, now_ns: int) -> None:
        """Run the parts that are due."""
        self.snapshotting.step()
        if self.defragmentation.active:
            self.defragmentation.step()
        if self.installation.active:
            self.installation.step()
        if self.commits.due(now_ns):
            self.commits.run(*self.state.backend_position, now_ns)
        if self.changes.unsent and now_ns >= self.changes.notify_at_ns:
            self.changes.notify_watchers()
        if self.watch.has_work:
            self.out.messages += self.watch.sync_slice()
        if self.store.compaction is not None:
            self.compactions.step(now_ns)

    def tick(self, now_ns: int) -> None:
        """Send the progress notifications that are due."""
        self.out.messages += self.watch.tick(now_ns)

    def next_ns(self, now_ns: int, latest_ns: int) -> int:
        """Return the time at which `step` must run again, but no later than `latest_ns`."""
        if self.watch.has_work:
            return now_ns
        if self.changes.unsent:
            latest_ns = min(latest_ns, self.changes.notify_at_ns)
        if self.defragmentation.active:
            latest_ns = min(latest_ns, now_ns + DEFRAGMENT_POLL_NS)
        if self.store.compaction is not None:
            latest_ns = min(latest_ns, self.compactions.next_ns)
        return latest_ns
