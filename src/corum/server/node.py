"""Builds the parts of one node. The client port uses them through `services`.

Each part gets its dependencies through its constructor, never the node itself. So they are built
from the bottom up: state machines, request queues, cluster, apply and reads, upkeep, and finally
the turn loop that drives them (`turn_loop`).
"""

from __future__ import annotations

from functools import partial

from corum import v2store
from corum.auth import AuthStore
from corum.backend.backend import Backend
from corum.common.values import KIB
from corum.lease import Lessor
from corum.membership.members import Members
from corum.mvcc.store import Store
from corum.mvcc.watch import WatchHub
from corum.raft import MemoryStorage, RawNode
from corum.server.admission import Admission
from corum.server.auth.authenticator import Auth
from corum.server.auth.authorizer import own_mark
from corum.server.auth.open_readers import OpenReaders
from corum.server.cluster.cluster_info import ClusterInfo
from corum.server.cluster.cluster_version import Versions
from corum.server.cluster.disk_health import DiskHealth
from corum.server.cluster.first_election import FirstElection
from corum.server.cluster.handover import Handover
from corum.server.cluster.heartbeats import Heartbeats
from corum.server.cluster.leader_queries import LeaderQueries
from corum.server.cluster.leadership import Leadership
from corum.server.cluster.reconfiguration import Reconfiguration
from corum.server.cluster.self_promotion import SelfPromotion
from corum.server.cluster.v2_members import V2Members
from corum.server.core.alarm_requests import AlarmRequests
from corum.server.core.compatibility import Compatibility
from corum.server.core.deadlines import Deadlines
from corum.server.core.headers import Headers
from corum.server.core.linearizable import Reads
from corum.server.core.operations import V2_REQUEST
from corum.server.core.outbox import Outbox
from corum.server.core.peering import PeerDurations
from corum.server.core.ports import NodeConfig, Ports
from corum.server.core.proposals import Proposals
from corum.server.core.request_ids import RequestIds
from corum.server.core.slowness import Slowness
from corum.server.core.space import Alarms, Space
from corum.server.core.state import NodeState
from corum.server.drive import Driver
from corum.server.leases.lifetimes import Leases
from corum.server.readiness import Readiness
from corum.server.reads.ranges import Ranges
from corum.server.services.key_writes import KeyWrites
from corum.server.streams import Streams
from corum.server.ticks import Ticks
from corum.server.timeouts import Timeouts
from corum.server.turn_loop import TurnLoop
from corum.server.upkeep.compactions import Compactions
from corum.server.upkeep.contents import Contents
from corum.server.upkeep.corruption import Corruption
from corum.server.upkeep.disk_space import DiskSpace
from corum.server.upkeep.each_turn import Upkeep
from corum.server.upkeep.log_snapshots import Snapshotting
from corum.server.upkeep.maintenance import Defragmentation, Downloads, Hashing
from corum.server.upkeep.scrub import Scrub
from corum.server.upkeep.snapshot_install import Installation
from corum.server.upkeep.space_recovery import SpaceRecovery
from corum.server.v2.store import V2
from corum.server.writes.apply import Applier
from corum.server.writes.backend_commits import Commits
from corum.server.writes.committed import CommittedEntries
from corum.server.writes.compaction_hashes import CompactionHashes
from corum.server.writes.durations import ApplyDurations
from corum.server.writes.skipped_entries import SkippedEntries
from corum.telemetry.metrics import Metrics

FRAGMENT_MARGIN_BYTES = 512 * KIB
"""A watch response may exceed the request size limit by this much before it is fragmented."""


class Node:
    """Creates and holds all parts of a node."""

    def __init__(
        self,
        config: NodeConfig,
        ports: Ports,
        raft: RawNode,
        storage: MemoryStorage,
        members: Members,
        backend: Backend,
        metrics: Metrics,
        start_ms: int,
    ) -> None:
        """`start_ms` is the Unix time that seeds the request ids."""
        self.config = config
        self.ports = ports
        self.raft = raft
        self.raft_storage = storage
        self.members = members
        self.backend = backend
        self.metrics = metrics
        self.ids = RequestIds(members.local, start_ms)
        self.state = NodeState(raft, storage.snapshot(), backend)
        self.out = Outbox()
        self.deadlines = Deadlines(self.state)
        self._make_state_machines()
        self._make_queues()
        self._make_cluster()
        self._make_membership()
        self._make_apply()
        self._make_upkeep()
        self._make_copies()
        self._make_driver()
        self.loop = self._make_loop()

    def _make_state_machines(self) -> None:
        config, members, backend = self.config, self.members, self.backend
        heartbeats = Heartbeats(self.state, self.raft, self.ports, self.ports.send, config.tick_ns)
        self.headers = Headers(members.cluster, members.local)
        self.store = Store(backend, heartbeats.keep_up, config.thresholds)
        self.lessor = Lessor(config.lease_ttl_min_s)
        self.watch = WatchHub(
            self.store,
            self.headers.at,
            fragment_bytes=config.request_bytes_max + FRAGMENT_MARGIN_BYTES,
            thresholds=config.thresholds,
            between=heartbeats.keep_up,
        )
        self.tokens = config.tokens()
        self.auth_store = AuthStore(backend, self.tokens)
        self.alarms = Alarms(backend, self.ports.logger)
        self.v2_store = v2store.Store()
        self.v2_members = V2Members(self.v2_store, members, self.ports.unix_time_ns)

    def _make_queues(self) -> None:
        """Create admission and the queues for proposals, reads and leader queries."""
        config, state = self.config, self.state
        self.compatibility = Compatibility(self.members)
        self.proposals = Proposals(
            state,
            self.ids,
            config.request_bytes_max,
            config.timeout_ns,
            partial(own_mark, self.auth_store),
            self.compatibility,
        )
        self.reads = Reads(config.timeout_ns, self.ids.next()[0])
        self.leader_queries = LeaderQueries(state, self.ports, config.timeout_ns)
        self.alarm_requests = AlarmRequests(self.alarms, self.proposals, self.members.local)
        self.space = Space(
            self.backend,
            config.quota_bytes,
            self.alarm_requests.raise_no_space,
            reuses_pages=config.recovers_space,
        )
        self.open_readers = OpenReaders(self.auth_store, self.watch, self.out)
        self.auth = Auth(
            config,
            state,
            self.tokens,
            self.auth_store,
            self.lessor,
            self.open_readers,
            lambda: self.headers.at(self.store.revision),
            self.proposals,
            self.reads,
            self.out,
            self.ports.logger,
            self.ports,
            self.ports.jobs,
            self.ports.secrets,
            self.ports,
            self.members.cluster,
        )
        self.readiness = Readiness(state, self.members)
        self.admission = Admission(
            state, self.members, self.readiness, self.auth, self.alarms, self.space
        )
        self.key_writes = KeyWrites(
            self.admission, self.space, self.alarms, self.auth, self.proposals
        )

    def _make_cluster(self) -> None:
        """Create the parts that depend on the other members and on the leader."""
        config, state, members, ports = self.config, self.state, self.members, self.ports
        self.peer_durations = PeerDurations(self.metrics.network, self.metrics.disk)
        self.handover = Handover(config.election_ns, state, self.raft, members, ports)
        self.leases = Leases(
            config, state, self.lessor, self.reads, self.proposals, self.leader_queries, ports
        )
        self.cluster_info = ClusterInfo(
            members,
            self.backend,
            self.v2_members,
            ports.logger,
            reports_storage=config.reports_storage,
        )
        self.versions = Versions(
            config, state, members, self.proposals, ports.logger, ports, ports.published
        )
        self.v2 = V2(
            state,
            self.v2_store,
            self.raft_storage,
            members,
            self.proposals,
            self.out,
            self.cluster_info,
            ports.logger,
            ports,
        )
        self.v2.recover(self.raft_storage.snapshot().data)

    def _make_membership(self) -> None:
        """Create the parts that handle changes of members and of the leader."""
        config, state, members, ports = self.config, self.state, self.members, self.ports
        self.reconfiguration = Reconfiguration(
            state,
            self.raft,
            members,
            self.backend,
            self.proposals,
            self.reads,
            self.handover,
            self.leader_queries,
            self.v2_members,
            ports.logger,
            ports,
            ports.members_changed,
            ports.removed,
            strict=config.strict_reconfig,
        )
        self.self_promotion = SelfPromotion(
            state,
            members,
            self.reads,
            self.reconfiguration,
            ports.logger,
            enabled=config.promotes_itself,
        )
        self.slowness = Slowness(
            config.tick_ns,
            config.election_ns,
            ports.logger,
            ports,
            ports.leaderless,
            apply_ns=config.slow_apply_ns,
        )
        followers = (self.leases, self.versions, self.reads, self.handover)
        self.leadership = Leadership(
            state, self.raft, self.headers, self.slowness, followers, ports.logger, ports
        )

    def _make_apply(self) -> None:
        """Create the parts that apply committed entries and answer reads."""
        ports, metrics = self.ports, self.metrics
        self.compaction_hashes = CompactionHashes(self.store, ports.jobs, ports.logger)
        self.applier = Applier(
            self.state,
            self.store,
            self.lessor,
            self.backend,
            self.watch,
            self.headers,
            self.alarms,
            self.out,
            self.compaction_hashes,
            metrics.leases.ttl_total,
        )
        self.ranges = Ranges(
            self.store,
            self.auth,
            self.headers,
            self.out,
            ports.transport,
            ports,
            ports.jobs,
            metrics.server,
        )
        self.apply_durations = ApplyDurations(metrics.server)
        self.committed_entries = CommittedEntries(
            state=self.state,
            operations=self.applier.operations
            | self.cluster_info.operations
            | self.auth.operations
            | {V2_REQUEST: self.v2.apply},
            applier=self.applier,
            reconfiguration=self.reconfiguration,
            auth=self.auth,
            v2=self.v2,
            space=self.space,
            proposals=self.proposals,
            out=self.out,
            slowness=self.slowness,
            durations=self.apply_durations,
            clock_ns=ports.clock_ns,
            skipped=SkippedEntries(
                self.backend, self.config.skip_entries, self.state.consistent_index
            ),
            logger=ports.logger,
        )

    def _make_upkeep(self) -> None:
        """Create the parts that commit the backend, free space in it and compact the history."""
        config, state, backend, ports = self.config, self.state, self.backend, self.ports
        self.disk_space = DiskSpace(
            state, self.leadership, self.alarm_requests, ports.logger, ports.log, ports.fatal
        )
        self.commits = Commits(
            backend,
            ports.jobs,
            config.batch_interval_ns,
            config.batch_operations_max,
            self.disk_space.commit_failed,
            self.metrics.disk.backend_commit_duration_seconds,
        )
        self.space_recovery = SpaceRecovery(
            state,
            backend,
            self.space,
            self.alarms,
            self.alarm_requests,
            self.commits,
            ports.logger,
            ports,
            members=self.members,
            enabled=config.recovers_space,
        )
        self.compactions = Compactions(
            config,
            state,
            self.store,
            self.watch,
            backend,
            self.commits,
            self.proposals,
            self.out,
            ports.logger,
            ports,
            self.metrics.mvcc,
        )

    def _make_copies(self) -> None:
        """Create the parts that rewrite, hash, send and replace the whole backend."""
        ports, disk = self.ports, self.metrics.disk
        store, backend, jobs, clock_ns = self.store, self.backend, ports.jobs, ports.clock_ns
        mvcc = self.metrics.mvcc
        self.defragmentation = Defragmentation(
            store, backend, self.commits, jobs, clock_ns, disk.backend_defrag_duration_seconds
        )
        self.hashing = Hashing(
            store,
            self.compaction_hashes,
            jobs,
            clock_ns,
            mvcc.hash_duration_seconds,
            mvcc.hash_rev_duration_seconds,
        )
        self.downloads = Downloads(
            backend, self.out, jobs, clock_ns, disk.backend_snapshot_duration_seconds
        )
        self.streams = Streams(self.watch, self.downloads, self.ranges)
        contents = Contents(backend, self.members, store, self.lessor, self.alarms, self.auth)
        self.installation = Installation(
            state=self.state,
            raft=self.raft,
            contents=contents,
            store=store,
            watch=self.watch,
            listeners=self.applier.listeners,
            v2=self.v2,
            commits=self.commits,
            defragmentation=self.defragmentation,
            compactions=self.compactions,
            versions=self.versions,
            logger=ports.logger,
            snapshots=ports.snapshots,
            replace_backend=ports.install,
            on_members_changed=ports.members_changed,
        )

    def _make_driver(self) -> None:
        """Create the parts that handle Raft's output, and those that run in each turn."""
        config, state, ports = self.config, self.state, self.ports
        self.driver = Driver(
            self.raft,
            self.raft_storage,
            state,
            ports.log,
            self.committed_entries,
            self.installation,
            self.leadership,
            self.reads.confirmed,
            ports.send,
        )
        self.snapshotting = Snapshotting(
            config,
            state,
            self.raft_storage,
            self.v2_store,
            self.commits,
            self.committed_entries.skipped,
            self.driver,
            ports.logger,
            ports.jobs,
            ports.log,
            ports.snapshots,
            ports,
            self.members.local,
        )
        self.timeouts = Timeouts(
            config,
            state,
            self.raft,
            self.members,
            self.proposals,
            self.reads,
            self.out,
            ports,
        )
        self.each_turn = Upkeep(
            state=state,
            store=self.store,
            watch=self.watch,
            applier=self.applier,
            commits=self.commits,
            snapshotting=self.snapshotting,
            defragmentation=self.defragmentation,
            installation=self.installation,
            compactions=self.compactions,
            out=self.out,
        )

    def _make_ticks(self, disk_health: DiskHealth) -> Ticks:
        config, state, ports = self.config, self.state, self.ports
        first_election = FirstElection(
            state,
            self.raft,
            self.members,
            ports,
            election_ticks=config.election_ticks,
            hurries=config.hurries,
        )
        corruption = Corruption(
            config,
            state,
            self.members,
            ports,
            ports.logger,
            self.reads,
            self.hashing,
            self.compaction_hashes,
            self.alarms,
            self.alarm_requests,
        )
        parts = (
            *(disk_health, self.ranges),
            *(first_election, self.disk_space, self.timeouts, self.leases, self.leader_queries),
            *(self.handover, self.v2, self.auth, corruption, self.slowness, self.compactions),
            *(self.space_recovery, self.self_promotion, self.each_turn, self.deadlines),
            self.commits,
            Scrub(self.backend, config.scrub_ns, ports, self.metrics.scrubs),
        )
        return Ticks(config.tick_ns, state, self.raft, self.slowness, parts)

    def _make_loop(self) -> TurnLoop:
        disk_health = DiskHealth(
            self.config,
            self.raft,
            self.ports.log,
            self.commits,
            self.driver.race,
            self.handover,
            self.metrics.disk,
            self.ports.logger,
        )
        return TurnLoop(
            state=self.state,
            admission=self.admission,
            readiness=self.readiness,
            ticks=self._make_ticks(disk_health),
            raft=self.raft,
            driver=self.driver,
            proposals=self.proposals,
            reconfiguration=self.reconfiguration,
            versions=self.versions,
            leases=self.leases,
            reads=self.reads,
            ranges=self.ranges,
            auth=self.auth,
            timeouts=self.timeouts,
            commits=self.commits,
            disk=self.disk_space,
            disk_health=disk_health,
            upkeep=self.each_turn,
            streams=self.streams,
            out=self.out,
            transport=self.ports.transport,
        )
