"""Hashes the backend, and streams it to clients as a bbolt file."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from corum import errors
from corum.mvcc.store import Store
from corum.server.core.context import NodeContext
from corum.server.core.proposals import Proposals
from corum.server.core.space import Space
from corum.server.core.stores import Stores
from corum.server.upkeep.compaction_hashes import CompactionHashes
from corum.server.upkeep.compactions import Compactions
from corum.server.upkeep.defragmentation import Defragmentation
from corum.server.upkeep.snapshot_stream import SnapshotStream
from corum.server.writes.backend_commits import Commits
from corum.telemetry.prometheus import Histogram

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
        self.compactions = Compactions(context, stores, space, commits, proposals)
        self.defragmentation = Defragmentation(context, stores.kv, commits)
        self.hashing = Hashing(context, stores.kv, self.compactions.hashes)
        self.downloads = Downloads(context)
