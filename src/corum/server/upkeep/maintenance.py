"""Defragments the backend, hashes it, and streams it to clients as a bbolt file."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from corum import errors
from corum.backend.backend import Backend, DefragmentJob, WriteCopy
from corum.common.values import NS_PER_MS
from corum.mvcc.store import Store
from corum.server.core.context import NodeContext
from corum.server.core.ports import Jobs
from corum.server.core.proposals import Proposals
from corum.server.core.space import Space
from corum.server.core.stores import Stores
from corum.server.upkeep.compaction_hashes import CompactionHashes
from corum.server.upkeep.compactions import Compactions
from corum.server.upkeep.snapshot_stream import SnapshotStream
from corum.server.writes.backend_commits import Commits
from corum.telemetry.prometheus import Histogram

DEFRAGMENT_POLL_NS: Final = 10 * NS_PER_MS


class Defragmentation:
    """Rewrites the backend file. Commits wait meanwhile, but reads and writes continue.

    A running compaction is finished and committed first. After the rewrite, the new file replaces
    the old one, and a worker frees the old file.

    A damaged backend suspends its compaction. The rewrite then leaves the compacted revisions out,
    and with them any damage that has hit only those.
    """

    def __init__(
        self,
        store: Store,
        backend: Backend,
        commits: Commits,
        jobs: Jobs,
        clock_ns: Callable[[], int],
        durations: Histogram,
        copy_around_damage: WriteCopy | None = None,
    ) -> None:
        self._store = store
        self._backend = backend
        self._copy_around_damage = copy_around_damage
        self._reclaimed_revision = -1
        self._commits = commits
        self._jobs = jobs
        self._clock_ns = clock_ns
        self._durations = durations
        self._waiting: list[Callable[[BaseException | None], None]] = []
        self._job: DefragmentJob | None = None
        self._committing = False
        self._began_ns = 0

    @property
    def active(self) -> bool:
        """Whether a defragmentation is pending or running."""
        return bool(self._waiting)

    def start(self, done: Callable[[BaseException | None], None]) -> None:
        """Defragment, then call `done(error or None)`. Concurrent calls share one run."""
        self._waiting.append(done)

    def reclaim(self, done: Callable[[BaseException | None], None]) -> None:
        """Start once for each compaction that damage has suspended."""
        store = self._store
        is_suspended = store.compaction is not None and self._backend.damage is not None
        if is_suspended and store.compacted != self._reclaimed_revision and not self.active:
            self._reclaimed_revision = store.compacted
            self.start(done)

    def step(self) -> None:
        """Start once no compaction is running. Called once per turn."""
        if self._job is not None or self._committing:
            return
        if self._store.compaction is None or self._backend.damage is not None:
            self._committing = True
            self._backend.flush_own()  # the index tells which revisions are compacted
            self._commits.when_durable(self._begin)

    def _begin(self) -> None:
        self._committing = False
        write_copy = None
        if self._backend.damage is not None:
            write_copy = self._copy_around_damage
            self._store.reads.retained = self._store.compacted
        self._job = job = self._backend.defragment(write_copy)
        if job is not None:
            self._commits.paused = True
            self._began_ns = self._clock_ns()
            self._jobs.start(job.run, lambda result: self._rewritten(job, result))

    def _rewritten(self, job: DefragmentJob, result: object) -> None:
        self._backend.defragmented(job)
        self._durations.observe_ns(self._clock_ns() - self._began_ns)
        self._job = None
        self._commits.paused = False
        waiting, self._waiting = self._waiting, []

        def freed(_: object) -> None:
            for done in waiting:
                done(result if isinstance(result, BaseException) else None)

        self._jobs.start(job.free, freed)


DOWNLOADS_MAX: Final = 16
"""Limit on concurrent downloads. Each costs a worker a full scan of the backend."""
HASHES_MAX: Final = 32
"""Limit on hash jobs that are running or queued."""


class Hashing:
    """Hashes this member's data in workers, then calls `done(hash or exception)`."""

    def __init__(
        self, context: NodeContext, store: Store, compaction_hashes: CompactionHashes
    ) -> None:
        self._store = store
        self.compaction_hashes = compaction_hashes
        self._jobs = context.ports.jobs
        self._clock_ns = context.ports.clock_ns
        self._durations = context.ports.metrics.mvcc.hash_duration_seconds
        self._revision_durations = context.ports.metrics.mvcc.hash_rev_duration_seconds
        self._running = 0

    def whole(self, done: Callable[[Any], None]) -> None:
        """Hash all buckets. Raises TOO_MANY_REQUESTS."""
        self._check_capacity()
        self._start(self._store.hash().run, done, self._durations)

    def up_to(self, revision: int, done: Callable[[Any], None]) -> None:
        """Hash the keys up to a revision (0: the newest one). A compacted revision gives the
        compaction's own hash. Raises COMPACTED, FUTURE_REV, TOO_MANY_REQUESTS."""
        if not self.compaction_hashes.when_hashed(revision, done):
            self.afresh(revision, done)

    def afresh(self, revision: int, done: Callable[[Any], None]) -> None:
        """Like `up_to`, but ignores the hashes of compactions, even of one to revision 0."""
        self._check_capacity()
        run = self._store.hash_kv(revision).run
        self._start(run, done, self._revision_durations)

    def _check_capacity(self) -> None:
        if self._running >= HASHES_MAX:
            raise errors.TOO_MANY_REQUESTS()

    def _start(
        self,
        run: Callable[[], object],
        done: Callable[[Any], None],
        durations: Histogram,
    ) -> None:
        clock_ns = self._clock_ns

        def measured() -> tuple[Any, int]:
            began_ns = clock_ns()
            return run(), clock_ns() - began_ns

        def finished(result: Any) -> None:
            self._running -= 1
            if not isinstance(result, BaseException):
                result, took_ns = result
                durations.observe_ns(took_ns)
            done(result)

        self._running += 1
        self._jobs.start(measured, finished)


class Downloads:
    """Starts and counts the snapshots that clients are downloading."""

    def __init__(self, context: NodeContext) -> None:
        self._context = context
        self._calls: set[int] = set()

    def send_to_client(self, call: int, version: str) -> None:
        """Begin to send the backend as it is now, with its storage `version` or an empty one."""
        if len(self._calls) >= DOWNLOADS_MAX:
            raise errors.TOO_MANY_REQUESTS()
        context, ports = self._context, self._context.ports
        view, began_ns = context.backend.view(), ports.clock_ns()

        def finished(call: int) -> None:
            self._calls.discard(call)
            context.streams.owners.pop(call, None)
            took_ns = ports.clock_ns() - began_ns
            ports.metrics.disk.backend_snapshot_duration_seconds.observe_ns(took_ns)

        stream = SnapshotStream(call, view, version, context.out, ports.jobs, finished)
        self._calls.add(call)
        context.streams.owners[call] = stream
        stream.start()


class Maintenance:
    """Builds the operations on the whole store that a client can ask for."""

    def __init__(
        self,
        context: NodeContext,
        stores: Stores,
        space: Space,
        commits: Commits,
        proposals: Proposals,
    ) -> None:
        ports = context.ports
        durations = ports.metrics.disk.backend_defrag_duration_seconds
        self.compactions = Compactions(context, stores, space, commits, proposals)
        copy = context.config.copy_around_damage
        self.defragmentation = Defragmentation(
            stores.kv, context.backend, commits, ports.jobs, ports.clock_ns, durations, copy
        )
        self.hashing = Hashing(context, stores.kv, self.compactions.hashes)
        self.downloads = Downloads(context)
