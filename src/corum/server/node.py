"""Builds the parts of one node, from the bottom up. The client port uses them through `services`.

A part gets the `NodeContext` and its collaborators through its constructor, never the node.
"""

from __future__ import annotations

from functools import partial

from corum.backend.backend import Backend
from corum.membership.members import Members
from corum.raft import MemoryStorage, RawNode
from corum.server.admission import Admission
from corum.server.auth.authenticator import Auth
from corum.server.auth.authorizer import own_mark
from corum.server.cluster.disk_health import DiskHealth
from corum.server.cluster.first_election import FirstElection
from corum.server.cluster.leadership import Leadership
from corum.server.cluster.management import ClusterManagement
from corum.server.cluster.read_replica import ReadReplica
from corum.server.cluster.self_promotion import SelfPromotion
from corum.server.core.alarm_requests import AlarmRequests
from corum.server.core.compatibility import Compatibility
from corum.server.core.context import NodeContext
from corum.server.core.deadlines import Deadlines
from corum.server.core.linearizable import Reads
from corum.server.core.outbox import Outbox
from corum.server.core.ports import NodeConfig, Ports
from corum.server.core.proposals import Proposals
from corum.server.core.request_ids import RequestIds
from corum.server.core.slowness import Slowness
from corum.server.core.space import Space
from corum.server.core.state import NodeState
from corum.server.core.stores import Stores
from corum.server.core.streams import Streams
from corum.server.drive import Driver
from corum.server.leases.lifetimes import Leases
from corum.server.reads.ranges import Ranges
from corum.server.ticks import Ticks
from corum.server.timeouts import Timeouts
from corum.server.turn_loop import Batches, Inbox, TurnLoop
from corum.server.upkeep.corruption import Corruption
from corum.server.upkeep.damage import Damage
from corum.server.upkeep.disk_space import DiskSpace
from corum.server.upkeep.each_turn import Upkeep
from corum.server.upkeep.log_renewal import LogRenewal
from corum.server.upkeep.log_snapshots import Snapshotting
from corum.server.upkeep.maintenance import Maintenance
from corum.server.upkeep.scrub import Scrub
from corum.server.upkeep.snapshot_install import Installation
from corum.server.upkeep.space_recovery import SpaceRecovery
from corum.server.v2.store import V2
from corum.server.writes.apply import Applier
from corum.server.writes.backend_commits import Commits
from corum.server.writes.committed import CommittedEntries


class Node:
    """Creates all parts, and holds those that the services and the daemon use."""

    def __init__(
        self,
        config: NodeConfig,
        ports: Ports,
        raft: RawNode,
        storage: MemoryStorage,
        members: Members,
        backend: Backend,
        start_ms: int,
    ) -> None:
        """`start_ms` is the Unix time that seeds the request ids."""
        self.state = state = NodeState(raft, storage.snapshot(), backend)
        self.members = members
        self.raft = raft
        self.raft_storage = storage
        self.context = context = NodeContext(
            config, ports, members, raft, backend, state, Outbox(), Streams()
        )
        self.stores = stores = Stores(context)
        self._make_queues(RequestIds(members.local, start_ms))
        proposals, reads = self.proposals, self.reads
        self.auth = auth = Auth(context, stores, proposals, reads)
        self.admission = Admission(context, auth, stores.alarms, self.space, proposals)
        self.cluster = cluster = ClusterManagement(context, stores.v2, proposals, reads)
        self.leases = Leases(context, stores.lessor, reads, proposals, cluster.leader_queries)
        self.v2 = V2(context, stores.v2, storage, proposals, cluster.info)
        slowness = Slowness(
            config.tick_ns,
            config.election_ns,
            ports.logger,
            ports,
            ports.leaderless,
            apply_ns=config.slow_apply_ns,
        )
        self._timeouts = Timeouts(context, proposals, reads)
        followers = (self.leases, cluster.versions, self._timeouts, cluster.handover)
        self.leadership = Leadership(context, stores.headers, slowness, followers)
        self.applier = Applier(context, stores)
        self.ranges = Ranges(context, stores, auth, reads)
        self.committed_entries = CommittedEntries(
            context, self.applier, cluster, auth, self.v2, self.space, proposals, slowness
        )
        self._make_loop()

    def _make_queues(self, ids: RequestIds) -> None:
        """Create the queues in which calls wait for Raft, and the quota that limits them."""
        config, stores = self.context.config, self.stores
        self.compatibility = Compatibility(self.members)
        signature = partial(own_mark, stores.users)
        self.proposals = Proposals(
            self.state,
            ids,
            config.request_bytes_max,
            config.timeout_ns,
            signature,
            self.compatibility,
        )
        self.reads = Reads(config.timeout_ns, ids.next()[0])
        self.deadlines = Deadlines(self.state)
        self.alarm_requests = AlarmRequests(stores.alarms, self.proposals, self.members.local)
        self.space = Space(
            self.context.backend,
            config.quota_bytes,
            self.alarm_requests.raise_no_space,
            reuses_pages=config.recovers_space,
            is_exempt=self.context.is_replica,
        )

    def _make_loop(self) -> None:
        """Create the parts that write to the disk, and the loop that drives everything."""
        context, stores, cluster, proposals = (
            self.context,
            self.stores,
            self.cluster,
            self.proposals,
        )
        config, ports, entries = context.config, context.ports, self.committed_entries
        disk = DiskSpace(context, self.leadership, self.alarm_requests)
        commits = Commits(
            context.backend,
            ports.jobs,
            config.batch_interval_ns,
            config.batch_operations_max,
            disk.commit_failed,
            ports.metrics.disk.backend_commit_duration_seconds,
        )
        self.maintenance = Maintenance(context, stores, self.space, commits, proposals)
        installation = Installation(
            context, stores, self.auth, self.v2, commits, self.maintenance, cluster.versions
        )
        driver = Driver(
            self.raft,
            self.raft_storage,
            self.state,
            ports,
            entries,
            installation,
            self.leadership,
            self.reads.confirmed,
        )
        snapshotting = Snapshotting(context, stores.v2, commits, entries.skipped, driver)
        upkeep = Upkeep(
            context, self.applier, commits, self.maintenance, snapshotting, installation
        )
        timeouts = self._timeouts
        health = DiskHealth(context, commits, driver.race, cluster.handover)
        ticks = self._make_ticks(health, disk, timeouts, upkeep)
        batches = Batches(
            context,
            self.admission,
            cluster.versions,
            self.leases,
            proposals,
            self.reads,
            commits,
            timeouts,
        )
        self.inbox = Inbox(
            context, driver, commits, health, proposals, cluster.reconfiguration, ticks
        )
        self.loop = TurnLoop(
            context, self.admission, ticks, batches, driver, disk, self.ranges, upkeep
        )

    def _make_ticks(
        self, health: DiskHealth, disk: DiskSpace, timeouts: Timeouts, upkeep: Upkeep
    ) -> Ticks:
        """Create the parts that only run at ticks, and fix the order of all that do."""
        context, cluster, slowness = self.context, self.cluster, self.leadership.slowness
        alarms, requests = self.stores.alarms, self.alarm_requests
        self.damage = Damage(context, cluster.handover)
        parts = (
            *(health, self.ranges, FirstElection(context), disk, timeouts, self.leases),
            *(cluster.leader_queries, cluster.handover, self.v2, self.auth),
            Corruption(context, self.reads, self.maintenance.hashing, alarms, requests),
            *(slowness, self.maintenance.compactions),
            SpaceRecovery(
                context, self.space, alarms, requests, upkeep.commits, upkeep.defragmentation
            ),
            SelfPromotion(context, self.reads, cluster.reconfiguration),
            ReadReplica(context, self.reads),
            *(upkeep, self.deadlines, upkeep.commits),
            *(Scrub(context, self.damage), self.damage),
            LogRenewal(context, self.damage, upkeep.snapshotting, self.proposals),
        )
        return Ticks(context.config.tick_ns, self.state, self.raft, slowness, parts)
