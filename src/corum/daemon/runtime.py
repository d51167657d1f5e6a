"""A running member: the loop thread's body, and everything it owns from sockets to files.

    boot (data directory -> log, backend, members) -> node -> services -> listeners -> loop

The loop: wait for events without the GIL, dispatch them, let the node end its turn. Everything else
happens in the transport's thread, the log's thread or a worker, and comes back as an event.
"""

from __future__ import annotations

import gc
import random
import sys
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, cast

from corum import _transport, versions
from corum.api.grpc.dispatch import Calls
from corum.api.grpc.methods import METHODS
from corum.api.http.routes import HttpRouter
from corum.api.router import Router
from corum.backend.backend import Backend
from corum.backend.lmdb_backend import LmdbBackend
from corum.backend.memory_backend import MemoryBackend
from corum.daemon import boot, descriptors, failures
from corum.daemon.host_names import belongs
from corum.daemon.initial_members import check_version, first_list
from corum.daemon.jobs import Jobs
from corum.daemon.listeners import listen_all
from corum.daemon.log_files import LogFiles
from corum.daemon.memory_log import MemoryLog
from corum.daemon.received_databases import Received
from corum.daemon.settings import Settings
from corum.membership.bootstrap import FirstList, WasRemoved
from corum.membership.members import Member
from corum.raft import Config as RaftConfig
from corum.raft import Message, RawNode, Snapshot
from corum.server.callers import METADATA_KEYS
from corum.server.cluster.peering import NoPeers, Peering
from corum.server.node import Node
from corum.server.ports import NodeConfig
from corum.server.services.assembly import services_of
from corum.telemetry.logger import Logger
from corum.telemetry.metrics import Metrics
from corum.values import NS_PER_MS
from corum.wal import DataDir, SnapshotFiles

if TYPE_CHECKING:
    from corum.api.audit import Audit
    from corum.peer.peers import Peers

EVENTS_MAX: Final = 4_096
LINGER_MS: Final = 100
"""After a handover, the old leader forwards messages for this long."""
FINISH_POLL_MS: Final = 5
FINISH_POLLS: Final = 2
"""Consecutive turns without an open call; the transport starts refusing with a delay."""
GC_THRESHOLD: Final = 100_000
SWITCH_S: Final = 0.001
"""The loop waits this long for a busy worker whenever it has released the GIL, which it does
many times for one put. Python's default is 5 ms."""
REMOVED_NS: Final = 1_000 * NS_PER_MS
"""A removed member stays this long, to inform the others and to answer its clients."""
PURGE_NS: Final = 30_000 * NS_PER_MS

REMOVED: Final = "the member has been permanently removed from the cluster"


class Runtime:
    """One member. Made and run by one thread; `stop` may be called from any."""

    def __init__(
        self,
        settings: Settings,
        logger: Logger,
        ready: Callable[[], None] = lambda: None,
        *,
        embedded: bool = False,
    ) -> None:
        """`ready()` is called once, when the member has published itself and serves clients.
        `embedded`: another program owns the process, so the interpreter's settings are left alone.

        Opens everything and listens; raises BootstrapError, WalError, BackendError, OSError."""
        self.settings = settings
        self._logger = logger
        self._embedded = embedded
        self._stop_wanted = False
        self.failure: BaseException | None = None
        self.was_removed = False
        self._stop_ns = 0
        self.metrics = Metrics()
        self.peers: Peering = NoPeers()
        self._peers: Peers | None = None
        self._received: Received | None = None
        self._others: tuple[Member, ...] = ()
        self._leaving = False
        self._ready = ready
        self._cleanup: list[Callable[[], None]] = []
        try:
            self._open()
        except BaseException:
            self.close()
            raise

    # ---- opening

    def _open(self) -> None:
        settings = self.settings
        self.rng = random.Random()
        self.secrets = random.SystemRandom()
        self.transport = self._wire()
        self._cleanup.append(self.transport.close)
        self.jobs = Jobs(self.transport, settings.node.name)
        self._cleanup.append(self.jobs.close)
        self._dial_tls = settings.peer_tls and settings.peer_tls.client()
        self._data = self._data_dir()
        # Ask the other members before listening. A member that listens has finished asking, so
        # members that start together never wait for each other.
        first = None if self._data is not None and self._data.has_wal() else self._first_list()
        self._listen()
        booted = self._boot(first)
        booted.members.learners_max = settings.max_learners
        storage = booted.storage
        raft = RawNode(
            RaftConfig(
                id=booted.members.local,
                rng=self.rng,
                election_ticks=settings.node.election_ticks,
                pre_vote=settings.pre_vote,
                async_storage_writes=True,
            ),
            storage,
        )
        self.node = Node(
            self._node_config(),
            self,
            raft,
            storage,
            booted.members,
            self.backend,
            self.metrics,
            start_ms=time.time_ns() // NS_PER_MS,
        )
        if settings.node.skip_entries:
            from corum.daemon import skip_check

            skip_check.check(self.node, self._dial_tls, self.settings.local_address)
        if settings.initial_corrupt_check and self.node.state.consistent_index:
            from corum.daemon import initial_check

            initial_check.check(self.node, self._dial_tls, self._logger, settings.local_address)
        self._open_client_port()
        self.members_changed()
        self._next_purge_ns = time.monotonic_ns() + PURGE_NS
        self._descriptors = descriptors.Watch(self.transport, self._logger)

    def _open_client_port(self) -> None:
        self.services = services_of(self.node)
        self.calls = Calls(self.services, self.metrics, self._audit())
        self.http = HttpRouter(
            self.services,
            self.calls,
            self.transport,
            versions.EMULATED[self.settings.emulate_version],
            self.settings.http,
            self.metrics,
            self._metrics_listeners,
        )
        self.router = Router(self.services, self.calls, self.http, self)

    def _audit(self) -> Audit | None:
        if not self.settings.audit_log:
            return None
        from corum.api.audit import Audit
        from corum.telemetry.audit_file import AuditFile

        file = AuditFile(self.settings.audit_log)
        self._cleanup.append(file.close)
        return Audit(self.services, file)

    def _wire(self) -> _transport.Transport:
        settings = self.settings
        return _transport.Transport(
            _transport.Settings(
                methods=METHODS,
                metadata_keys=METADATA_KEYS,
                recv_max_bytes=settings.node.message_bytes_max,
                streams_max=settings.streams_max,
                connections_max=settings.connections_max,
                high_water_bytes=1 << 20,
                low_water_bytes=1 << 18,
                keepalive_min_time_ms=settings.keepalive_min_time_ms,
                keepalive_interval_ms=settings.keepalive_interval_ms,
                keepalive_timeout_ms=settings.keepalive_timeout_ms,
            )
        )

    def _node_config(self) -> NodeConfig:
        """Complete the node's settings with default client URLs and facts from the data
        directory."""
        settings = self.settings
        urls = settings.node.client_urls
        if not urls:
            scheme = "https" if settings.client_tls else "http"
            urls = tuple(f"{scheme}://{address}" for address in self.addresses)
        recovers = settings.space_recovery != "off"
        return replace(
            settings.node,
            wal_path=str(self._data.wal) if self._data else "",
            backend_path=str(self._data.backend) if self._data else "",
            client_urls=urls,
            recovers_space=recovers,
        )

    def _listen(self) -> None:
        settings = self.settings
        peer_tls, client_tls = settings.peer_tls, settings.client_tls
        peers = listen_all(
            self.transport,
            settings.listen_peer_urls,
            peer_tls and peer_tls.server(),
            grpc=False,
            streaming=("/raft/snapshot",),
            reuse_port=settings.reuse_port,
        )
        tls = client_tls and client_tls.server()
        listen = partial(listen_all, self.transport, reuse_port=settings.reuse_port)
        clients = listen(settings.listen_client_urls, tls, limited=True)
        extra = listen(settings.listen_client_http_urls, tls, grpc=False, limited=True)
        tls = client_tls and client_tls.server(ask_clients=settings.metrics_client_cert_auth)
        measuring = listen(settings.listen_metrics_urls, tls, grpc=False)
        extra += measuring
        self.peer_listeners = frozenset(listener.id for listener in peers)
        self._metrics_listeners = frozenset(listener.id for listener in measuring)
        self.addresses = [listener.address for listener in clients]
        self._cleanup += [listener.close for listener in peers + clients + extra]

    def _data_dir(self) -> DataDir | None:
        settings = self.settings
        if settings.data_dir is None:
            return None
        wal_dir = Path(settings.wal_dir) if settings.wal_dir else None
        return DataDir(Path(settings.data_dir), wal_dir)

    def _first_list(self) -> FirstList:
        settings = self.settings
        first = first_list(settings, self._dial_tls, self._logger)
        if settings.initial_cluster_state == "existing":
            self._others = tuple(m for m in first.members if m.id != first.local)
        return first

    def _boot(self, first: FirstList | None) -> boot.Booted:
        """`first`: of a new member; None when there is a log."""
        settings, data = self.settings, self._data
        if data is None:
            assert first is not None
            self.backend: Backend = MemoryBackend()
            self.log: LogFiles | MemoryLog = MemoryLog()
            return boot.in_memory(first)
        data.create()
        data.lock()
        self._cleanup.append(data.unlock)
        self._received = Received(data)
        if first is None:
            self._received.take_over_etcd(self._logger)
        self.backend = LmdbBackend(data.backend)
        self._cleanup.append(self.backend.close)
        if first is None:
            booted = boot.restart(data, self.backend, force_new_cluster=settings.force_new_cluster)
            self._received.forget()  # what the log does not name, or what was just taken over
            if settings.defragment_bytes:
                self._defragment(settings.defragment_bytes)
        elif self._others:
            booted = boot.join(data, first)
        else:
            booted = boot.create(data, first)
        assert booted.wal is not None
        if booted.members.local in booted.members.removed:
            raise WasRemoved(REMOVED)
        check_version(booted.members.version, settings.node.cluster_version)
        disk = self.metrics.disk
        self.log = LogFiles(
            booted.wal,
            SnapshotFiles(data.snap, disk.observe_snapshot),
            _transport.LogWriter(self.transport),
            self.jobs,
            self.fatal,
            settings.sync,
            self.logger,
            disk,
        )
        # Stop the workers first: the backend must stay open until they have finished reading.
        self._cleanup += [self.log.close, self.jobs.close]
        return booted

    def _defragment(self, threshold_bytes: int) -> None:
        """Rewrite the database if that frees as much (--bootstrap-defrag-threshold-megabytes)."""
        backend = self.backend
        sizes = {
            "current-db-size-bytes": backend.size,
            "current-db-size-in-use-bytes": backend.size_in_use,
        }
        if backend.size - backend.size_in_use < threshold_bytes:
            limit = {"bootstrap-defrag-threshold-bytes": threshold_bytes}
            self._logger("info", "Skipping defragmentation", **sizes, **limit)
            return
        self._logger("info", "defragmenting", **sizes)
        job = backend.defragment()
        assert job is not None, "nobody else has the backend yet"
        error = job.run()
        backend.defragmented(job)
        job.free()
        if error is not None:  # as large as before it serves, too
            self._logger("error", "failed to defragment", error=str(error))
        else:
            self._logger(
                "info", "finished defragmenting", **{"current-db-size-bytes": backend.size}
            )

    # ---- ports of the node

    @property
    def snapshots(self) -> LogFiles | MemoryLog:
        """Where the node keeps snapshots: with the log."""
        return self.log

    def logger(self, level: str, message: str, /, **fields: object) -> None:
        """A line for operators."""
        self._logger(level, message, **fields)

    def published(self) -> None:
        """The cluster knows this member."""
        node = self.node
        self._logger(
            "info",
            "published local member to cluster through raft",
            **{"local-member-id": f"{node.members.local:x}"},
            **{
                "local-member-attributes": f"{{Name:{node.config.name} ClientURLs:"
                f"[{' '.join(node.config.client_urls)}]}}"
            },
            **{"cluster-id": f"{node.members.cluster:x}", "publish-timeout": "7s"},
        )
        self._ready()

    def removed(self) -> None:
        """This member was removed: leave."""
        if self.was_removed:
            return
        self._logger("warn", "server error", error=REMOVED)
        self._logger("warn", "data-dir used by this member must be removed")
        self.was_removed = True
        self._stop_ns = self.node.state.now_ns + REMOVED_NS
        self._next_purge_ns = min(self._next_purge_ns, self._stop_ns)

    def bug(self, where: str, error: Exception) -> None:
        """A handler failed unexpectedly: worth a line, not worth the member."""
        self._logger("error", "failed to handle a request", method=where, error=repr(error))

    def unix_time_ns(self) -> int:
        """Now, for ids of new members and expiries of v2 nodes."""
        return time.time_ns()

    def clock_ns(self) -> int:
        """Now, on the loop's clock."""
        return time.monotonic_ns()

    def send(self, messages: list[Message]) -> None:
        """Messages to other members."""
        self.meet_peers().send(messages)

    @property
    def peer_events(self) -> Peers | None:
        """See `router.PeerPort`."""
        return self._peers

    def meet_peers(self) -> Peers:
        """Create the part that talks to other members, once there is one. A lone member does
        without."""
        if self._peers is None:
            from corum.daemon.peer_port import local_member
            from corum.peer.peers import Peers

            tls = self.settings.peer_tls
            self._peers = Peers(
                local_member(self.node),
                self.transport,
                self._connect,
                self.settings.initial_advertise_peer_urls,
                self._received,
                self._look_up if tls is not None and tls.checks_addresses else None,
            )
            self.peers = self._peers
            for member in self._others:
                self._peers.remember(member.id, member.peer_urls)
        return self._peers

    def _look_up(self, address: str, names: Sequence[str], done: Callable[[str], None]) -> None:
        """See `peer.san_check`. A thread of its own: names that nobody answers for take long."""

        def ask() -> None:
            why = belongs(address, names)
            with suppress(_transport.TransportError):  # the member was stopped in the meantime
                self.transport.post((done, why))

        threading.Thread(target=ask, name="names", daemon=True).start()

    def _connect(self, url: str) -> _transport.Channel:
        dial_ms = 1_000 + self.settings.node.election_ms
        return self.transport.connect(
            url,
            _transport.ChannelSettings(
                tls=self._dial_tls,
                local_address=self.settings.local_address,
                user_agent="Go-http-client/1.1",
                connect_timeout_ms=dial_ms,
                backoff_min_ms=50,
                backoff_max_ms=100,
            ),
        )

    def members_changed(self) -> None:
        """Talk to those on the list."""
        if self._peers is not None:
            self._peers.sync()
        elif self._others or any(m.id != self.node.members.local for m in self.node.members):
            self.meet_peers()

    def leaderless(self) -> None:
        """End the streams that require a leader."""
        self.calls.no_leader()

    def install(self, snapshot: Snapshot) -> None:
        """A received backend takes the place of the one in use."""
        assert self._received is not None
        self._received.install(self.backend, snapshot)
        self.jobs.start(partial(self._received.release, snapshot.index), _nothing)

    def fatal(self, message: str, error: BaseException) -> None:
        """Stop without answering: writes that are not on disk must not be acknowledged."""
        self._logger("fatal", message, **failures.fields(error))
        self.failure = error
        self._stop_wanted = True

    # ---- the loop

    def run(self) -> None:
        """Serve until `stop`; afterwards everything is closed."""
        node, now_ns = self.node, time.monotonic_ns
        if not self._embedded:
            gc.freeze()  # imported modules stay in memory, so the garbage collector can skip them
            gc.set_threshold(GC_THRESHOLD, 50, 1000)
            gc.enable()
            sys.setswitchinterval(SWITCH_S)
        try:
            node.loop.begin(now_ns())
            node.loop.end()
            self._campaign_alone()
            while not self._stop_wanted:
                self._turn(node.loop.wait_ms(now_ns()))
                if node.state.now_ns >= self._next_purge_ns:
                    self._purge()
                if node.state.now_ns >= self._descriptors.due_ns and not self._embedded:
                    self._descriptors.look(node.state.now_ns)
        except BaseException as error:
            self.failure = self.failure or error
            raise
        finally:
            self._shut_down()

    def _turn(self, wait_ms: int) -> None:
        """One turn of the loop: everything that has arrived, or arrives within `wait_ms`, and its
        consequences."""
        node = self.node
        events = self.transport.poll(wait_ms, EVENTS_MAX)
        node.loop.begin(time.monotonic_ns())
        if events:
            self.router.dispatch(events)
        node.loop.end()
        self.http.end_turn()
        if self._peers is not None:
            self._peers.turn()

    def _campaign_alone(self) -> None:
        """Elect a lone voter without waiting for an election timeout."""
        node = self.node
        node.driver.pump(node.proposals)
        if node.state.conf_state.voters == (node.members.local,):
            node.raft.campaign()
            node.loop.end()

    def _purge(self) -> None:
        now_ns = self.node.state.now_ns
        self._next_purge_ns = now_ns + PURGE_NS
        if self.was_removed and now_ns >= self._stop_ns:
            if self.node.handover.may_go(now_ns):
                self._stop_wanted = True
            else:
                self._next_purge_ns = now_ns + REMOVED_NS
                if now_ns < self._stop_ns + REMOVED_NS:
                    self._logger("warn", "no other member has heard of the removal yet: staying")
        settings, data = self.settings, self._data
        if data is None:
            return
        self.jobs.start(lambda: data.purge(settings.max_snapshots, settings.max_wals), self._purged)

    def _purged(self, result: object) -> None:
        if isinstance(result, BaseException):
            self._logger("warn", "failed to purge files", error=str(result))
            return
        assert isinstance(result, list)
        for path in cast("list[Path]", result):
            self._logger("info", "purged", path=str(path))

    def stop(self) -> None:
        """End the loop after its current turn; safe from any thread."""
        self.transport.post((self._leave, None))

    def _leave(self, _: object) -> None:
        """Hand over to another member first, if there is one; its followers need not wait."""
        successor = self.node.handover.successor()
        if not successor or self._leaving:
            self._stop_wanted = True
            return
        self._leaving = True
        self._logger("info", "leadership transfer starting", transferee=f"{successor:x}")
        self.node.handover.start(successor, self._handed_over)

    def _handed_over(self, error: BaseException | None) -> None:
        if error is not None:
            self._logger("warn", "leadership transfer failed", error=str(error))
        self._stop_wanted = True

    def _shut_down(self) -> None:
        """Answer waiting calls, write pending state to disk, and close everything."""
        node = self.node
        if self.failure is None:
            self._finish_calls()
            node.loop.stop()
            self._flush_backend()
        self.close()

    def _finish_calls(self) -> None:
        """Take no new call, and go on until those that were taken are answered.

        A call that is left without an answer may have been carried out, so no client may repeat it.
        GOAWAY refuses requests that were not read yet, and clients retry them elsewhere.
        """
        transport, now_ns = self.transport, time.monotonic_ns
        until_ns = now_ns() + self.settings.node.finish_ms * NS_PER_MS
        linger_ns = now_ns() + self._leaving * LINGER_MS * NS_PER_MS
        transport.drain(self.settings.node.finish_ms)
        quiet = 0
        while (quiet < FINISH_POLLS or now_ns() < linger_ns) and now_ns() < until_ns:
            self.calls.end_streams()
            self._turn(min(self.node.loop.wait_ms(now_ns()), FINISH_POLL_MS))
            others = self._peers.readers if self._peers is not None else 0
            quiet = quiet + 1 if transport.stats()["calls"] <= others else 0

    def _flush_backend(self) -> None:
        """One last transaction, so that the next start has nothing to replay."""
        deadline = time.monotonic() + 5
        while self.node.commits.in_flight and time.monotonic() < deadline:
            for event in self.transport.poll(100, EVENTS_MAX):
                if event[0] == _transport.POSTED:
                    done, result = event[1]
                    done(result)
        self.backend.flush_own()
        batch = self.backend.seal(*self.node.state.backend_position)
        if batch is not None and batch.write() is None:
            self.backend.committed(batch)

    def close(self) -> None:
        """Free everything, last opened first. Idempotent."""
        while self._cleanup:
            self._cleanup.pop()()


def _nothing(_: object) -> None:
    """Wakes the loop."""
