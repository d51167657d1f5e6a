"""Hashes of the key space at the last ten compactions, which members can compare even during
writes."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from typing import Any, Final

from corum import errors
from corum.mvcc.hashing import HashKv, HashKvJob
from corum.mvcc.store import Store
from corum.server.core.ports import Jobs
from corum.telemetry.logger import Logger

KEPT_MAX: Final = 10
"""The number of compaction hashes to keep, as in etcd."""


class CompactionHashes:
    """Holds the most recent compaction hashes, oldest first."""

    def __init__(self, store: Store, jobs: Jobs, logger: Logger) -> None:
        self._store = store
        self._jobs = jobs
        self._logger = logger
        self._kept: deque[HashKv] = deque(maxlen=KEPT_MAX)
        self._queued: deque[tuple[int, HashKvJob]] = deque()
        self.is_running = False
        self.finished_total = 0
        self._waiting: dict[int, list[Callable[[Any], None]]] = {}
        """Callers that wait for the hash of a running compaction, by revision."""

    def __iter__(self) -> Iterator[HashKv]:
        return iter(self._kept)

    def take(self, revision: int) -> None:
        """Let a worker hash the keys, just before a compaction is applied."""
        try:
            job = self._store.hash_compaction(revision)
        except errors.EtcdError:
            return  # the compaction will fail too, or the backend has no free view
        self._waiting[revision] = []
        self._queued.append((revision, job))
        if len(self._queued) > KEPT_MAX:  # the oldest hash would not be kept anyway
            skipped, job = self._queued.popleft()
            job.cancel()
            for done in self._waiting.pop(skipped):
                done(errors.COMPACTED())
        self._start_next()

    def _start_next(self) -> None:
        """Run one hash at a time, which keeps them in order and leaves workers for clients."""
        if self._queued and not self.is_running:
            self.is_running = True
            revision, job = self._queued.popleft()
            self._jobs.start(job.run, lambda result: self._taken(revision, result))

    def _taken(self, revision: int, result: object) -> None:
        self.is_running = False
        self.finished_total += 1
        self._start_next()
        waiting = self._waiting.pop(revision)
        if isinstance(result, HashKv):
            self._kept.append(result)
            fields = {"compact-revision": result.compact_revision, "revision": revision}
            self._logger("info", "storing new hash", hash=result.hash, **fields)
        else:
            self._logger("warn", "failed to hash a compaction", error=str(result))
        for done in waiting:
            done(result)

    def when_hashed(self, revision: int, done: Callable[[Any], None]) -> bool:
        """Call `done` with a compaction's hash or exception. Return False if it is not kept."""
        if revision in self._waiting:
            self._waiting[revision].append(done)
            return True
        found = next((one for one in self._kept if one.hash_revision == revision), None)
        if found is not None:
            done(found)
        return found is not None
