"""Applies a log's entries to a database while no member runs."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from corum.backend import schema
from corum.backend.bbolt import commit
from corum.backend.lmdb_backend import LmdbBackend
from corum.common import progress
from corum.daemon import boot
from corum.daemon.host import Stored
from corum.daemon.jobs import Jobs
from corum.daemon.memory_log import MemoryLog
from corum.daemon.runtime import Runtime
from corum.daemon.settings import lone_settings
from corum.datadir.rewriting import applied
from corum.membership.bootstrap import FirstList
from corum.raft import Entry, EntryType
from corum.server.core import operations as op
from corum.server.core.entries import decode
from corum.server.core.ports import NodeConfig
from corum.server.writes.skipped_entries import name_of
from corum.telemetry.logger import no_log
from corum.telemetry.metrics import Metrics

_COMMIT_ROWS: Final = 10_000


class Replayer(Runtime):
    """A node on a scratch database, without ports and without turns. Call `close`."""

    def __init__(self, backend: LmdbBackend, config: NodeConfig) -> None:
        self._scratch = backend
        self._position = applied(backend)
        super().__init__(lone_settings(config, None), no_log, embedded=True)
        self.store = self.node.stores.kv

    def _open(
        self, config: NodeConfig, first: FirstList | None, jobs: Jobs, metrics: Metrics
    ) -> tuple[NodeConfig, Stored]:
        assert first is not None
        booted = boot.in_memory(first)
        booted.members.restore((), (), self._scratch.range(schema.CLUSTER))
        return config, Stored(self._scratch, MemoryLog(), booted)

    def apply(self, entries: Sequence[Entry]) -> None:
        """Apply all but changes of members and v2 requests, and commit the result."""
        skipped = self.node.committed_entries.skipped
        for done, entry in enumerate(entries, 1):
            is_request = entry.type == EntryType.NORMAL and entry.data and not skipped.skips(entry)
            if is_request and decode(entry)[1] != op.V2_REQUEST:
                self._apply(entry)
            if done == len(entries) or self.backend.pending_operations > _COMMIT_ROWS:
                commit(self.backend, *self._position)
                progress.report("Applying the log", done, len(entries))

    def _apply(self, entry: Entry) -> None:
        try:
            self.node.committed_entries.apply([entry])
        except Exception as error:
            raise ValueError(f"entry {name_of(entry)} of its log fails: {error!r}") from error
