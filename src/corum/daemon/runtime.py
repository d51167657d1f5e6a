"""The sockets, files, threads and clocks of a running member, as a `Host`.

The loop waits for events without the GIL. Everything else happens in the transport's thread, the
log's thread or a worker, and comes back as an event.
"""

from __future__ import annotations

import gc
import random
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from corum import _transport
from corum.api.grpc.methods import METHODS, PACED_METHODS
from corum.api.http.routes import HttpRouter
from corum.backend.backend import SCRUB_START
from corum.backend.lmdb_backend import LmdbBackend
from corum.backend.memory_backend import MemoryBackend
from corum.common import system, versions
from corum.common.values import NS_PER_MS
from corum.daemon import boot, descriptors, failures, notes, repairs
from corum.daemon.host import Host
from corum.daemon.host_names import belongs
from corum.daemon.initial_members import first_list
from corum.daemon.jobs import Jobs
from corum.daemon.listeners import listen_all
from corum.daemon.log_files import LogFiles
from corum.daemon.memory_log import MemoryLog
from corum.daemon.received_databases import Received
from corum.daemon.settings import Settings
from corum.membership.bootstrap import BootstrapError, FirstList
from corum.membership.members import Members
from corum.server.cluster.leader_connections import CONNECTIONS_USUAL
from corum.server.core.callers import METADATA_KEYS
from corum.server.core.ports import NodeConfig
from corum.telemetry.logger import Logger
from corum.wal import DataDir, SnapshotFiles
from corum.wal.live_check import check_live

if TYPE_CHECKING:
    from corum.api.audit import Audit
    from corum.peer.peers import Peers

EVENTS_MAX: Final = 4_096
CLIENT_THREADS_MAX: Final = 4
GC_THRESHOLD: Final = 100_000
SWITCH_S: Final = 0.001
"""The interpreter's thread switch interval (Python's default is 5 ms). The loop releases the GIL
many times per put, and each time waits up to this long for a busy worker to return it."""
PURGE_NS: Final = 30_000 * NS_PER_MS


class Runtime(Host[_transport.Transport]):
    """Runs one member. One thread creates and runs it, but any thread may call `stop`."""

    # Bind the built-in functions directly, because wrapper methods would slow down every turn.
    clock_ns = staticmethod(time.monotonic_ns)  # type: ignore[assignment]
    unix_time_ns = staticmethod(time.time_ns)  # type: ignore[assignment]

    def __init__(
        self,
        settings: Settings,
        logger: Logger,
        ready: Callable[[], None] = lambda: None,
        *,
        embedded: bool = False,
    ) -> None:
        """`ready()` is called once, when the member has published itself and serves clients.
        `embedded` means that another program owns the process, so the interpreter's settings are
        left alone.

        Opens everything and listens; raises BootstrapError, WalError, BackendError, OSError.
        """
        super().__init__(random.Random(), random.SystemRandom(), purge_ns=PURGE_NS)
        self.settings = settings
        self._logger = logger
        self._embedded = embedded
        self._received: Received | None = None
        self._data = self._data_dir()
        self._ready = ready
        self._cleanup: list[Callable[[], None]] = []
        try:
            self._open()
        except BaseException as error:
            if isinstance(error, failures.DAMAGE):
                self._note(error)
            self.close()
            raise

    # ---- opening

    def _open(self) -> None:
        settings = self.settings
        self.transport = self._wire()
        self._cleanup.append(self.transport.close)
        self.jobs = self._workers = Jobs(self.transport, settings.node.name)
        self._cleanup.append(self._workers.close)
        self._dial_tls = settings.peer_tls and settings.peer_tls.client()
        # Query the other members before listening. Any member that accepts a connection has then
        # finished its own queries, so members that start together cannot deadlock.
        first = None if self._data is not None and self._data.has_wal() else self._first_list()
        # The corruption check is such a query too. Peers must be refused, not left waiting.
        checks_hashes = first is None and settings.initial_corrupt_check
        if not checks_hashes:
            self._listen_to_peers()
        self._listen_to_clients()
        booted = self._boot(first)
        if first is None and not booted.storage.last_index():
            self._join_again(booted.members)
        booted.members.learners_max = settings.max_learners
        self._make_node(self._node_config(), booted, pre_vote=settings.pre_vote)
        if settings.node.skip_entries:
            from corum.daemon import skip_check

            skip_check.check(self.node, self._dial_tls, self.settings.local_address)
        if settings.initial_corrupt_check and self.node.state.consistent_index:
            from corum.daemon import initial_check

            initial_check.check(self.node, self._dial_tls, self._logger, settings.local_address)
        if checks_hashes:
            self._listen_to_peers()
        self._serve()
        self._descriptors = descriptors.Watch(self.transport, self._logger)

    def _make_http(self) -> HttpRouter:
        return HttpRouter(
            self.services,
            self.calls,
            self.transport,
            versions.EMULATED[self.settings.emulate_version],
            self.settings.http,
            self.metrics,
            self._metrics_listeners,
        )

    def _make_audit(self) -> Audit | None:
        if not self.settings.audit_log:
            return None
        from corum.api.audit import Audit
        from corum.telemetry.audit_file import AuditFile

        file = AuditFile(self.settings.audit_log)
        self._cleanup.append(file.close)
        return Audit(self.services, file)

    def _wire(self) -> _transport.Transport:
        settings, spare_cpus = self.settings, system.usable_cpus() - 1  # the loop needs one
        return _transport.Transport(
            _transport.Settings(
                methods=METHODS,
                paced_methods=PACED_METHODS,
                metadata_keys=METADATA_KEYS,
                recv_max_bytes=settings.node.message_bytes_max,
                streams_max=settings.streams_max,
                connections_max=settings.connections_max,
                client_threads=0 if self._embedded else min(spare_cpus // 2, CLIENT_THREADS_MAX),
                high_water_bytes=1 << 20,
                low_water_bytes=1 << 18,
                keepalive_min_time_ms=settings.keepalive_min_time_ms,
                # etcd limits pings on a TLS port only if HTTP has a port of its own.
                keepalive_limits_tls=bool(settings.listen_client_http_urls),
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
            check_log=self._check_log,
            leave_segment=self._leave_segment,
            copy_around_damage=self._copy_around_damage,
            scrub_place=notes.scrub_place(self._data) if self._data else SCRUB_START,
            save_scrub_place=partial(notes.save_scrub_place, self._data) if self._data else tuple,
            v2_learners=notes.v2_learners(self._data) if self._data else frozenset(),
            save_v2_learners=partial(notes.save_v2_learners, self._data) if self._data else tuple,
            client_urls=urls,
            recovers_space=recovers,
            descriptors_max=settings.connections_max,
        )

    def _check_log(self) -> Iterator[int]:
        if self._data is None or not isinstance(self.log, LogFiles):
            return iter(())
        return check_live(self._data, *self.log.synced_end)

    def _copy_around_damage(self, path: Path) -> None:
        from corum.datadir.database import copy_around_damage

        assert isinstance(self.backend, LmdbBackend)
        copy_around_damage(self.backend, path)

    def _leave_segment(self, path: Path) -> int:
        return self.log.leave_segment(path) if isinstance(self.log, LogFiles) else 0

    def _listen_to_peers(self) -> None:
        settings, peer_tls = self.settings, self.settings.peer_tls
        peers = listen_all(
            self.transport,
            settings.listen_peer_urls,
            peer_tls and peer_tls.server(),
            grpc=False,
            streaming=("/raft/snapshot",),
            reuse_port=settings.reuse_port,
        )
        self.peer_listeners = frozenset(listener.id for listener in peers)
        self._cleanup += [listener.close for listener in peers]

    def _listen_to_clients(self) -> None:
        settings, client_tls = self.settings, self.settings.client_tls
        tls = client_tls and client_tls.server()
        listen = partial(listen_all, self.transport, reuse_port=settings.reuse_port)
        self.transport.hold_grpc(True)  # until this member can serve
        clients = listen(settings.listen_client_urls, tls, limited=True)
        extra = listen(settings.listen_client_http_urls, tls, grpc=False, limited=True)
        tls = client_tls and client_tls.server(ask_clients=settings.metrics_client_cert_auth)
        measuring = listen(settings.listen_metrics_urls, tls, grpc=False)
        extra += measuring
        self._metrics_listeners = frozenset(listener.id for listener in measuring)
        self.addresses = [listener.address for listener in clients]
        self._cleanup += [listener.close for listener in clients + extra]

    def _data_dir(self) -> DataDir | None:
        settings = self.settings
        if settings.data_dir is None:
            return None
        wal_dir = Path(settings.wal_dir) if settings.wal_dir else None
        return DataDir(Path(settings.data_dir), wal_dir)

    def _first_list(self) -> FirstList:
        settings = self.settings
        first = first_list(settings, self._dial_tls, self._logger)
        is_listed_learner = any(m.id == first.local and m.is_learner for m in first.members)
        if settings.node.is_replica and not is_listed_learner:
            raise BootstrapError(
                "a read replica must join a running cluster as a learner: use `corum member run`, "
                "or `etcdctl member add --learner` and --initial-cluster-state=existing"
            )
        learners = sum(member.is_learner for member in first.members)
        if settings.node.is_replica and learners > settings.max_learners:
            raise BootstrapError(
                f"the cluster has {learners} learners: give --max-learners the other members' value"
            )
        if settings.initial_cluster_state == "existing":
            self._join(first)
        return first

    def _join_again(self, members: Members) -> None:
        """Ask for the member list again, because the log is still empty.

        Nobody contacts a removed member. It finds out only by dialling the others.
        """
        from corum.daemon import joining

        settings = self.settings
        named = settings.initial_cluster.items()
        urls = [url for name, own in named if name != settings.node.name for url in own]
        answers = joining.ask_members(urls, self._dial_tls, joining.JOIN_MS, settings.local_address)
        if running := next((one for one in answers if one.cluster == members.cluster), None):
            self._join(FirstList(members.cluster, members.local, tuple(running.members)))

    def _boot(self, first: FirstList | None) -> boot.Booted:
        """Open the backend and the log.

        `first` is the initial member list, or None on a restart.
        """
        settings, data = self.settings, self._data
        if data is None:
            assert first is not None
            self.backend = MemoryBackend(thresholds=settings.node.thresholds)
            self.log = MemoryLog()
            return boot.in_memory(first)
        data.create()
        data.lock()
        self._cleanup.append(data.unlock)
        boot.remove_leftovers(data)
        self._received = Received(data)
        is_suspect = first is None and notes.DAMAGED.read(data)
        damage = repairs.check_for_start(data, self._logger) if is_suspect else None
        if first is None:
            self._received.take_over_etcd(self._logger)
        self.backend = LmdbBackend(data.backend, thresholds=settings.node.thresholds)
        self.backend.damage = damage
        self._cleanup.append(self.backend.close)
        if first is None:
            booted = boot.restart(
                data, self.backend, force_new_cluster=settings.force_new_cluster, sync=settings.sync
            )
            if damage is None:
                repairs.found_intact(data, self._logger)
            # Delete received backends that the log does not record, or that are already installed.
            self._received.forget()
            if settings.defragment_bytes:
                self._defragment(settings.defragment_bytes)
        else:
            boot.require_unused(data, self.backend)
            booted = (boot.join if self._others else boot.create)(data, first)
        assert booted.wal is not None
        data.link_database()
        repairs.publish(data, self.metrics)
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
        self._cleanup += [self.log.close, self._workers.close]
        return booted

    def _defragment(self, threshold_bytes: int) -> None:
        """Defragment if that frees at least --bootstrap-defrag-threshold-megabytes."""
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
        if error is not None:  # not fatal: the original file is still usable
            self._logger("error", "failed to defragment", error=str(error))
        else:
            self._logger(
                "info", "finished defragmenting", **{"current-db-size-bytes": backend.size}
            )

    # ---- the environment of the host

    def logger(self, level: str, message: str, /, **fields: object) -> None:
        self._logger(level, message, **fields)

    def published(self) -> None:
        super().published()
        self._ready()

    def replica_lags(self, lags: bool) -> None:
        self.transport.shed_grpc(lags)
        super().replica_lags(lags)

    def note_damage(self, error: BaseException) -> None:
        self._note(error)

    def hold_new_clients(self, is_held: bool) -> None:
        self.transport.hold_grpc(is_held)

    def _received_backends(self) -> Received:
        assert self._received is not None, "a member without files receives no snapshot"
        return self._received

    def _make_peers(self) -> Peers:
        from corum.daemon.peer_port import local_member
        from corum.peer.peers import Peers

        tls = self.settings.peer_tls
        return Peers(
            local_member(self.node),
            self.transport,
            self._connect,
            self.settings.initial_advertise_peer_urls,
            self._received,
            self._look_up if tls is not None and tls.checks_addresses else None,
        )

    def _look_up(self, address: str, names: Sequence[str], done: Callable[[str], None]) -> None:
        """Resolve names for `peer.san_check` in a new thread, since DNS timeouts are long."""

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
                idle_connections_max=2 * CONNECTIONS_USUAL,  # for renewals and other queries
            ),
        )

    def do_chores(self, now_ns: int) -> int:
        next_ns = super().do_chores(now_ns)
        if self._embedded:
            return next_ns
        if now_ns >= self._descriptors.due_ns:
            self._descriptors.check(now_ns)
        return min(next_ns, self._descriptors.due_ns)

    def _purge(self) -> list[Path]:
        settings, data = self.settings, self._data
        recorded = self.node.raft_storage.snapshot().index
        return data.purge(settings.max_snapshots, settings.max_wals, recorded) if data else []

    def refuse_new_calls(self) -> None:
        self.transport.drain(self.settings.node.finish_ms)

    def has_client_calls(self) -> bool:
        links = self.peer_port.links
        of_members = links.readers if links is not None else 0
        return self.transport.stats()["calls"] > of_members or self.transport.is_sending()

    # ---- the loop

    def run(self) -> None:
        """Serve until `stop`; afterwards everything is closed."""
        turns, poll = self.life.turns(), self.transport.poll
        if not self._embedded:
            gc.freeze()  # imported modules stay in memory, so the garbage collector can skip them
            gc.set_threshold(GC_THRESHOLD, 50, 1000)
            gc.enable()
            sys.setswitchinterval(SWITCH_S)
        try:
            wait_ms = next(turns)
            while not self.node.admission.readiness.is_ready(is_local=False):
                wait_ms = turns.send(poll(wait_ms, EVENTS_MAX))
            self.transport.hold_grpc(False)
            while True:
                wait_ms = turns.send(poll(wait_ms, EVENTS_MAX))
        except StopIteration:
            pass
        except BaseException as error:
            self.failure = self.failure or error
            raise
        finally:
            self._note(self.failure)
            self.close()

    def _note(self, failure: BaseException | None) -> None:
        """Tell the next start about a failure, if it concerns the data."""
        if self._data is not None and failures.may_be_damage(failure):
            note = notes.LOST if isinstance(failure, failures.DATA_LOST) else notes.DAMAGED
            note.write(self._data, failure)

    def stop(self) -> None:
        """End the loop after its current turn; safe from any thread."""
        self.transport.post((self.life.leave, None))

    def close(self) -> None:
        """Free everything, last opened first. Idempotent."""
        while self._cleanup:
            self._cleanup.pop()()
