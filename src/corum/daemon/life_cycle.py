"""Starts a member, runs its turns, and handles snapshots, removal and shutdown.

There is no I/O here and nothing blocks. `runtime.Runtime` supplies sockets, files and clocks, and
the simulator supplies simulated ones, so both run the same code.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Generator, Sequence
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Any, Final, Generic, Protocol, TypeAlias, TypeVar, cast

from corum._transport import POSTED
from corum.api.grpc.dispatch import Calls
from corum.api.http.routes import HttpRouter
from corum.api.router import Router
from corum.backend.backend import Backend, BackendCorrupt
from corum.common.values import NS_PER_MS, NS_PER_S, TransportEvent
from corum.daemon import failures
from corum.daemon.boot import Booted
from corum.daemon.initial_members import check_version
from corum.daemon.log_files import LogFiles
from corum.daemon.memory_log import MemoryLog
from corum.membership.bootstrap import FirstList, WasRemoved
from corum.membership.members import Member
from corum.raft import Config as RaftConfig
from corum.raft import Message, RawNode, Snapshot
from corum.server.assembly import services_of
from corum.server.core.outbox import Answers
from corum.server.core.peering import NoPeers, Peering
from corum.server.core.ports import Jobs, NodeConfig
from corum.server.node import Node
from corum.telemetry.metrics import Metrics

if TYPE_CHECKING:
    from corum.api.audit import Audit
    from corum.peer.peers import Peers

LINGER_NS: Final = 100 * NS_PER_MS
"""After a handover, the old leader forwards messages for this long."""
FINISH_POLL_MS: Final = 5
FINISH_POLLS: Final = 2
"""Shutdown waits for this many consecutive turns without an open call, because the transport takes
a moment to start refusing new ones."""
LAST_COMMIT_NS: Final = 5 * NS_PER_S
"""A stopping member waits this long for a backend commit that is under way."""
LAST_COMMIT_POLL_MS: Final = 100
REMOVED_NS: Final = NS_PER_S
"""A removed member stays this long, to inform the others and to answer its clients."""

REMOVED: Final = "the member has been permanently removed from the cluster"

T = TypeVar("T", bound=Answers)
Turns: TypeAlias = Generator[int, list[TransportEvent], None]
"""A generator that yields how long to wait for events, in ms, and receives the events that
arrived."""


class ReceivedBackends(Protocol):
    """The backends that came with a leader's snapshots."""

    def install(self, backend: Any, snapshot: Snapshot, /) -> None: ...
    def release(self, index: int, /) -> None: ...


class LifeCycle(ABC, Generic[T]):
    """The node's `Ports` and the router's `PeerPort`.

    A subclass sets the attributes below, calls `_make_node` and `_serve`, then drives `turns`.
    """

    transport: T
    jobs: Jobs
    backend: Backend
    log: LogFiles | MemoryLog
    peer_listeners: frozenset[int]

    def __init__(self, rng: Random, secrets: Random, *, purge_ns: int) -> None:
        """`purge_ns` is the time between two deletions of old log and snapshot files."""
        self.rng = rng
        self.secrets = secrets
        self.metrics = Metrics()
        self.peers: Peering = NoPeers()
        self.peer_events: Peers | None = None
        self.failure: BaseException | None = None
        self.was_removed = False
        self._others: Sequence[Member] = ()
        self._purge_ns = purge_ns
        self._next_purge_ns = self._next_chore_ns = self._exit_ns = 0
        self._is_handing_over = self._stop_wanted = False

    # ---- the environment

    @abstractmethod
    def clock_ns(self) -> int: ...
    @abstractmethod
    def unix_time_ns(self) -> int: ...
    @abstractmethod
    def logger(self, level: str, message: str, /, **fields: object) -> None: ...
    @abstractmethod
    def _make_http(self) -> HttpRouter: ...
    @abstractmethod
    def _make_peers(self) -> Peers: ...
    @abstractmethod
    def _received_backends(self) -> ReceivedBackends: ...

    @abstractmethod
    def _purge(self) -> Sequence[object]:
        """Delete old log and snapshot files and return their paths. Runs in a worker."""

    @abstractmethod
    def _refuse_new_calls(self) -> None: ...
    @abstractmethod
    def _has_client_calls(self) -> bool: ...

    def _make_audit(self) -> Audit | None:
        return None

    # ---- start

    def _join(self, first: FirstList) -> None:
        """Register a running cluster's members, which are not in the empty log yet."""
        self._others = [each for each in first.members if each.id != first.local]

    def _make_node(self, config: NodeConfig, booted: Booted, *, pre_vote: bool) -> None:
        """Create the node. Raises BootstrapError if this member was removed or is too old."""
        members, storage = booted.members, booted.storage
        if members.local in members.removed:
            raise WasRemoved(REMOVED)
        check_version(members.version, config.cluster_version)
        raft_config = RaftConfig(
            id=members.local,
            rng=self.rng,
            election_ticks=config.election_ticks,
            pre_vote=pre_vote,
            check_quorum_each_tick=True,
            repeat_outdated_pre_vote=True,
            async_storage_writes=True,
        )
        raft, start_ms = RawNode(raft_config, storage), self.unix_time_ns() // NS_PER_MS
        self.node = Node(config, self, raft, storage, members, self.backend, start_ms=start_ms)

    def _serve(self) -> None:
        """Connect the node to the client port and the peer port."""
        self.services = services_of(self.node)
        self.calls = Calls(self.services, self.metrics, self._make_audit())
        self.http = self._make_http()
        self.router = Router(self.services, self.calls, self.http, self)
        self.members_changed()

    # ---- the loop

    def turns(self) -> Turns:
        """Run the member until it is stopped, is removed or fails."""
        loop, state, clock_ns = self.node.loop, self.node.state, self.clock_ns
        self._next_purge_ns = clock_ns() + self._purge_ns
        self._first_turn()
        while not self._stop_wanted:
            self._turn((yield loop.wait_ms(clock_ns())))
            if state.now_ns >= self._next_chore_ns:
                self._next_chore_ns = self._do_chores(state.now_ns)
        if self.failure is None:
            yield from self._finish_calls()
        if self.failure is None:
            loop.stop()
            yield from self._flush_backend()

    def _first_turn(self) -> None:
        """Replay the log, and elect a lone voter without waiting for an election timeout."""
        node = self.node
        node.loop.begin(self.clock_ns())
        node.loop.end()
        node.loop.driver.pump(node.proposals)
        if node.state.conf_state.voters == (node.members.local,):
            node.raft.campaign()
            node.loop.end()

    def _turn(self, events: list[TransportEvent]) -> None:
        loop = self.node.loop
        loop.begin(self.clock_ns())
        if events:
            self.router.dispatch(events)
        loop.end()
        self.http.end_turn()
        if self.peer_events is not None:
            self.peer_events.turn()

    def _do_chores(self, now_ns: int) -> int:
        """Run the periodic tasks that are due, and return the time of the next check."""
        if now_ns >= self._next_purge_ns:
            self._next_purge_ns = now_ns + self._purge_ns
            self.jobs.start(self._purge, self._purged)
        if not self.was_removed:
            return self._next_purge_ns
        if now_ns < self._exit_ns:
            return self._exit_ns
        if self.node.cluster.handover.may_go(now_ns):
            self._stop_wanted = True
        elif now_ns < self._exit_ns + REMOVED_NS:
            self.logger("warn", "no other member has heard of the removal yet: staying")
        return now_ns + REMOVED_NS

    def _purged(self, result: object) -> None:
        if isinstance(result, BaseException):
            self.logger("warn", "failed to purge files", error=str(result))
            return
        for path in cast("Sequence[object]", result):
            self.logger("info", "purged", path=str(path))

    # ---- stop

    def _leave(self, _: object = None) -> None:
        """Start the shutdown. A leader hands over first, unless it gets a second stop request."""
        successor = self.node.cluster.handover.successor()
        if not successor or self._is_handing_over:
            self._stop_wanted = True
            return
        self._is_handing_over = True
        self.logger("info", "leadership transfer starting", transferee=f"{successor:x}")
        self.node.cluster.handover.start(successor, self._handed_over)

    def _handed_over(self, error: BaseException | None) -> None:
        if error is not None:
            self.logger("warn", "leadership transfer failed", error=str(error))
        self._stop_wanted = True

    def _finish_calls(self) -> Turns:
        """Refuse new calls, and keep running until the accepted ones are answered.

        A client cannot safely retry an unanswered call, because it may have taken effect. GOAWAY
        refuses requests that were not read yet, and clients retry those elsewhere.
        """
        now_ns = self.clock_ns
        until_ns = now_ns() + self.node.context.config.finish_ms * NS_PER_MS
        linger_ns = now_ns() + self._is_handing_over * LINGER_NS
        self._refuse_new_calls()
        quiet = 0
        while (quiet < FINISH_POLLS or now_ns() < linger_ns) and now_ns() < until_ns:
            self.calls.end_streams()
            self._turn((yield min(self.node.loop.wait_ms(now_ns()), FINISH_POLL_MS)))
            if self.failure is not None:
                return
            quiet = 0 if self._has_client_calls() else quiet + 1

    def _flush_backend(self) -> Turns:
        """Commit once more, so that the next start has nothing to replay."""
        until_ns = self.clock_ns() + LAST_COMMIT_NS
        while self.node.loop.upkeep.commits.in_flight and self.clock_ns() < until_ns:
            for event in (yield LAST_COMMIT_POLL_MS):
                if event[0] == POSTED:
                    done, result = event[1]
                    done(result)
        self.backend.flush_own()
        batch = self.backend.seal(*self.node.state.backend_position)
        if batch is not None and batch.write() is None:
            self.backend.committed(batch)

    # ---- the node's ports, described in `server.ports`

    @property
    def snapshots(self) -> LogFiles | MemoryLog:
        return self.log

    def published(self) -> None:
        members, config = self.node.members, self.node.context.config
        urls = " ".join(config.client_urls)
        fields = {
            "local-member-id": f"{members.local:x}",
            "local-member-attributes": f"{{Name:{config.name} ClientURLs:[{urls}]}}",
            "cluster-id": f"{members.cluster:x}",
            "publish-timeout": "7s",
        }
        self.logger("info", "published local member to cluster through raft", **fields)

    def removed(self) -> None:
        if self.was_removed:
            return
        self.logger("warn", "server error", error=REMOVED)
        self.logger("warn", "data-dir used by this member must be removed")
        self.was_removed = True
        self._exit_ns = self._next_chore_ns = self.node.state.now_ns + REMOVED_NS

    def bug(self, where: str, error: Exception) -> None:
        if isinstance(error, BackendCorrupt):
            raise error  # ends the loop, so that clients turn to another member
        self.logger("error", "failed to handle a request", method=where, error=repr(error))

    def send(self, messages: list[Message]) -> None:
        (self.peer_events or self.meet_peers()).send(messages)

    def meet_peers(self) -> Peers:
        """Create the peer links on first use. A single-member cluster does not need them."""
        if self.peer_events is None:
            self.peers = self.peer_events = self._make_peers()
            for member in self._others:
                self.peer_events.remember(member.id, member.peer_urls)
        return self.peer_events

    def members_changed(self) -> None:
        if self.peer_events is not None:
            self.peer_events.sync()
        elif self._others or any(m.id != self.node.members.local for m in self.node.members):
            self.meet_peers()

    def leaderless(self) -> None:
        self.calls.no_leader()

    def install(self, snapshot: Snapshot) -> None:
        received = self._received_backends()
        received.install(self.backend, snapshot)
        self.jobs.start(partial(received.release, snapshot.index), lambda _: None)

    def fatal(self, message: str, error: BaseException) -> None:
        self.logger("fatal", message, **failures.fields(error))
        self.failure = error
        self._stop_wanted = True
