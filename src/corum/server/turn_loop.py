"""The turn loop: everything that happens to a node, in the order in which it happens.

    begin     a turn begins; then the API dispatches what arrived, and its handlers queue proposals
              and reads
    receive   messages of other members go to Raft
    end       propose what is queued; drive Raft, which applies what is committed; answer

A put comes in through `writes/proposals`, goes through Raft and the log (`drive`), and leaves
through `writes/committed`. There is no I/O here: log, transport, workers and clocks are `Ports`.
"""

from __future__ import annotations

from dataclasses import dataclass

from corum import errors
from corum.common.values import NS_PER_MS
from corum.raft import Message, MessageType, RaftError, RawNode
from corum.server.admission import Admission
from corum.server.auth.authenticator import Auth
from corum.server.cluster.cluster_version import Versions
from corum.server.cluster.disk_health import DiskHealth
from corum.server.cluster.reconfiguration import Reconfiguration
from corum.server.core.linearizable import Reads
from corum.server.core.outbox import Answers, Outbox
from corum.server.core.proposals import Proposals
from corum.server.core.state import NodeState
from corum.server.drive import Driver
from corum.server.leases.lifetimes import Leases
from corum.server.readiness import Readiness
from corum.server.reads.ranges import Ranges
from corum.server.streams import Streams
from corum.server.ticks import Ticks
from corum.server.timeouts import Timeouts
from corum.server.upkeep.disk_space import DiskSpace
from corum.server.upkeep.each_turn import Upkeep
from corum.server.writes.backend_commits import Commits


@dataclass(eq=False, repr=False, kw_only=True)
class TurnLoop:
    """Owned by one thread, which calls `begin` and `end` once per turn."""

    state: NodeState
    admission: Admission
    readiness: Readiness
    ticks: Ticks
    raft: RawNode
    driver: Driver
    proposals: Proposals
    reconfiguration: Reconfiguration
    versions: Versions
    leases: Leases
    reads: Reads
    ranges: Ranges
    auth: Auth
    timeouts: Timeouts
    commits: Commits
    disk: DiskSpace
    disk_health: DiskHealth
    upkeep: Upkeep
    streams: Streams
    out: Outbox
    transport: Answers
    wants_turn: bool = False
    """Whether work is left over, so that the next turn must not wait for an event."""

    def begin(self, now_ns: int) -> None:
        """Begin a turn at the monotonic time `now_ns`."""
        self.state.now_ns = now_ns
        self.admission.begin_turn()

    def receive(self, messages: list[Message]) -> None:
        """Pass peer messages to Raft. Messages that it rejects are dropped."""
        raft, step = self.raft, self.raft.step
        gathers = raft.is_leader or not raft.leader
        is_backlogged = self.driver.backlogged or (
            self.commits.backlogged and self.disk_health.backend.is_stalled
        )
        for message in messages:
            if is_backlogged and message.type == MessageType.APP:
                continue  # bounds memory while the disk hangs; the leader sends the entries again
            proposes = message.type == MessageType.PROP and message.entries and not message.term
            if proposes and gathers and self.proposals.forward(message):
                self.reconfiguration.check_queued(message.entries)
                continue  # proposed together with this member's writes when the log is free
            try:
                step(message)
            except RaftError:
                continue  # from a removed member, or for an earlier term
            if message.type == MessageType.HEARTBEAT:
                self.ticks.join(self.state.now_ns)

    def end(self) -> None:
        """Process everything that arrived since `begin`."""
        now_ns = self.state.now_ns
        if now_ns >= self.ticks.next_ns:
            self.ticks.tick(now_ns)
        self._propose(now_ns)
        applied = self.state.applied_index
        self.driver.pump(self.proposals)
        self.disk.look(self.commits)
        queued = len(self.proposals.queued)
        self._answer(now_ns)
        # A served read can queue a proposal (a login), and an applied entry can free waiting calls.
        self.wants_turn = len(self.proposals.queued) > queued or (
            self.state.applied_index > applied and self.readiness.waiting + len(self.auth.early) > 0
        )

    def _propose(self, now_ns: int) -> None:
        """Request one read index for all queued reads, and decide what to propose in this turn."""
        if self.versions.due(now_ns):
            self.versions.tick(now_ns)
        if self.readiness.waiting or not self.state.published:
            self.readiness.resume(now_ns)
        if self.auth.early:
            self.auth.resume()
        self.leases.step(now_ns)
        context = self.reads.begin_round(now_ns)
        if context is not None:
            self.raft.read_index(context)
        proposals = self.proposals
        if proposals.for_leader:
            proposals.check_leader(self.raft.is_leader)
        proposals.held = self.commits.backlogged or self.timeouts.leader_is_lost

    def _answer(self, now_ns: int) -> None:
        """Serve the reads that are due, do the upkeep, and send the answers."""
        reads = self.reads.ready(self.state.applied_index)
        if reads:
            self.ranges.timed(self.auth.authorizer.serve, reads)
        self.ranges.step()
        self.upkeep.step(now_ns)
        for call in self.out.flush(self.transport):
            self.streams.blocked(call)

    def wait_ms(self, now_ns: int) -> int:
        """Return how long the loop may sleep if no event arrives."""
        wants_turn = self.wants_turn or self.driver.wants_turn or self.ranges.wants_turn
        if wants_turn or self.versions.due(now_ns):
            return 0
        next_ns = self.upkeep.next_ns(now_ns, self.leases.next_ns(self.ticks.next_ns))
        return max(0, -(-(next_ns - now_ns) // NS_PER_MS))

    def stop(self) -> None:
        """Fail all waiting calls with STOPPED."""
        self.state.stopping = True
        for waiter in self.proposals.drop_all():
            self.out.refuse(waiter.call, errors.STOPPED())
        self.readiness.stop()
        for call in self.streams.long_calls:
            self.out.error(call, errors.STOPPED())
        self.out.flush(self.transport)
