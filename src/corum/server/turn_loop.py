"""The turn loop: everything that happens to a node, in order. `corum.server` describes a turn."""

from __future__ import annotations

from corum import errors
from corum.common.values import NS_PER_MS
from corum.raft import Message, MessageType, RaftError
from corum.server.admission import Admission
from corum.server.cluster.cluster_version import Versions
from corum.server.cluster.disk_health import DiskHealth
from corum.server.cluster.reconfiguration import Reconfiguration
from corum.server.core.context import NodeContext
from corum.server.core.linearizable import Reads
from corum.server.core.proposals import Proposals
from corum.server.drive import Driver
from corum.server.leases.lifetimes import Leases
from corum.server.reads.ranges import Ranges
from corum.server.ticks import Ticks
from corum.server.timeouts import Timeouts
from corum.server.upkeep.disk_space import DiskSpace
from corum.server.upkeep.each_turn import Upkeep
from corum.server.writes.backend_commits import Commits


class Inbox:
    """Takes the messages of other members."""

    def __init__(
        self,
        context: NodeContext,
        driver: Driver,
        commits: Commits,
        disk_health: DiskHealth,
        proposals: Proposals,
        reconfiguration: Reconfiguration,
        ticks: Ticks,
    ) -> None:
        self._state = context.state
        self._raft = context.raft
        self._driver = driver
        self._commits = commits
        self._disk_health = disk_health
        self._proposals = proposals
        self._reconfiguration = reconfiguration
        self._ticks = ticks

    def receive(self, messages: list[Message]) -> None:
        """Pass peer messages to Raft. Messages that it rejects are dropped."""
        raft, step = self._raft, self._raft.step
        gathers = raft.is_leader or not raft.leader
        is_backlogged = self._driver.backlogged or (
            self._commits.backlogged and self._disk_health.backend.is_stalled
        )
        for message in messages:
            if is_backlogged and message.type == MessageType.APP:
                continue  # bounds memory while the disk hangs; the leader sends the entries again
            proposes = message.type == MessageType.PROP and message.entries and not message.term
            if proposes and gathers and self._proposals.forward(message):
                self._reconfiguration.check_queued(message.entries)
                continue  # proposed together with this member's writes when the log is free
            try:
                step(message)
            except RaftError:
                continue  # from a removed member, or for an earlier term
            if message.type == MessageType.HEARTBEAT:
                self._ticks.join(self._state.now_ns)


class Batches:
    """Completes each turn's batch of proposals and reads before Raft gets it."""

    def __init__(
        self,
        context: NodeContext,
        admission: Admission,
        versions: Versions,
        leases: Leases,
        proposals: Proposals,
        reads: Reads,
        commits: Commits,
        timeouts: Timeouts,
    ) -> None:
        self._raft = context.raft
        self._admission = admission
        self._versions = versions
        self._leases = leases
        self.reads = reads
        self._commits = commits
        self._timeouts = timeouts
        self.proposals = proposals

    def prepare(self, now_ns: int) -> None:
        """Request one read index for all queued reads, and decide what to propose in this turn."""
        if self._versions.due(now_ns):
            self._versions.tick(now_ns)
        self._admission.resume(now_ns)
        self._leases.step(now_ns)
        context = self.reads.begin_round(now_ns)
        if context is not None:
            self._raft.read_index(context)
        proposals = self.proposals
        if proposals.for_leader:
            proposals.check_leader(self._raft.is_leader)
        proposals.held = self._commits.backlogged or self._timeouts.leader_is_lost

    def next_ns(self, now_ns: int, latest_ns: int) -> int:
        """Return the time at which `prepare` must run again, but no later than `latest_ns`."""
        if self._versions.due(now_ns):
            return now_ns
        return self._leases.next_ns(self.reads.next_ns(latest_ns))


class TurnLoop:
    """Owned by one thread, which calls `begin` and `end` once per turn."""

    def __init__(
        self,
        context: NodeContext,
        admission: Admission,
        ticks: Ticks,
        batches: Batches,
        driver: Driver,
        disk: DiskSpace,
        ranges: Ranges,
        upkeep: Upkeep,
    ) -> None:
        self.state = context.state
        self.out = context.out
        self.streams = context.streams
        self.transport = context.ports.transport
        self.admission = admission
        self.ticks = ticks
        self.batches = batches
        self.driver = driver
        self.disk = disk
        self.ranges = ranges
        self.upkeep = upkeep
        self.wants_turn = False
        """Whether work is left over, so that the next turn must not wait for an event."""

    def begin(self, now_ns: int) -> None:
        """Begin a turn at the monotonic time `now_ns`."""
        self.state.now_ns = now_ns
        self.admission.begin_turn()

    def end(self) -> None:
        """Process everything that arrived since `begin`."""
        now_ns, proposals = self.state.now_ns, self.batches.proposals
        if now_ns >= self.ticks.next_ns:
            self.ticks.tick(now_ns)
        self.batches.prepare(now_ns)
        applied = self.state.applied_index
        self.driver.pump(proposals)
        self.disk.update_flags(self.upkeep.commits)
        queued = len(proposals.queued)
        if self.state.previewed_index > self.state.applied_index:
            self.batches.reads.overtake(self.state.previewed_index)
        self.ranges.step()
        self.upkeep.step(now_ns)
        for call in self.out.flush(self.transport):
            self.streams.of(call).blocked()
        # A served read can queue a proposal (a login), and an applied entry can free waiting calls.
        self.wants_turn = len(proposals.queued) > queued or (
            self.state.applied_index > applied and self.admission.has_waiting_calls
        )

    def wait_ms(self, now_ns: int) -> int:
        """Return how long the loop may sleep if no event arrives."""
        if self.wants_turn or self.driver.wants_turn or self.ranges.wants_turn:
            return 0
        next_ns = self.upkeep.next_ns(now_ns, self.batches.next_ns(now_ns, self.ticks.next_ns))
        return max(0, -(-(next_ns - now_ns) // NS_PER_MS))

    def stop(self) -> None:
        """Fail all waiting calls with STOPPED."""
        self.state.stopping = True
        for waiter in self.batches.proposals.drop_all():
            self.out.refuse(waiter.call, errors.STOPPED())
        self.driver.abandon(errors.STOPPED())
        self.end_waits()
        self.out.flush(self.transport)

    def end_waits(self) -> None:
        """Fail the calls that could wait for ever, because the member stops."""
        self.admission.readiness.stop()
        for owner in self.streams.all():
            owner.stopped()
