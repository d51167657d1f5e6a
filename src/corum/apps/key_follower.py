"""Keeps a range of keys up to date across etcd outages.

The last known state is kept while no member answers. The mirror reloads the range after a
compaction or a restore.
"""

from __future__ import annotations

import asyncio
from time import monotonic
from typing import TYPE_CHECKING, Final

from corum.client.errors import ClientError
from corum.recipes import AsyncMirror, RecipeError
from corum.recipes.range_state import RangeState
from corum.telemetry import logs

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from corum import AsyncClient
    from corum.client.results import KeyValue
    from corum.recipes import Change

PROBE_S: Final = 2.0
"""Silence after which the cluster is probed, and the timeout of that probe."""
RETRY_S: Final = 1.0
_log = logs.get()


class Follower:
    """Passes all keys below `prefix` to `notify`, then every change. Start `run` as a task."""

    def __init__(
        self, client: AsyncClient, prefix: str, notify: Callable[[Sequence[Change]], None]
    ) -> None:
        self.prefix = prefix
        self.revision = 0
        self.loaded = asyncio.Event()
        """Set once all existing keys were delivered."""
        self._client = client
        self._notify = notify
        self._known: Mapping[bytes, KeyValue] = {}
        self._lost_at: float | None = monotonic()
        self._last_error = ""

    @property
    def silent_s(self) -> float:
        """Seconds since the cluster stopped responding, or 0 if it is responding."""
        return 0.0 if self._lost_at is None else monotonic() - self._lost_at

    async def run(self) -> None:
        """Follow the keys until cancelled."""
        while True:
            try:
                async with AsyncMirror(self._client, self.prefix) as mirror:
                    await self._follow(mirror)
            except (ClientError, RecipeError) as error:
                self._lost(error)
            await asyncio.sleep(RETRY_S)

    async def _follow(self, mirror: AsyncMirror) -> None:
        """Report changes until the mirror fails."""
        changes = mirror.changes()
        fresh = RangeState()
        fresh.kvs = dict(self._known)
        self._take(mirror, fresh.load(mirror.snapshot().values(), mirror.revision))
        self._found()
        self.loaded.set()
        try:
            while True:
                try:
                    self._take(mirror, await changes.receive(PROBE_S))
                    self._found()
                except TimeoutError as silence:
                    if isinstance(silence, ClientError):
                        raise
                    self.revision = mirror.revision
                    await self._probe()
        finally:
            self._take(mirror, changes.unseen.take())
            self._known = mirror.snapshot()

    def _take(self, mirror: AsyncMirror, changes: Sequence[Change]) -> None:
        self.revision = mirror.revision
        if changes:
            self._notify(changes)

    async def _probe(self) -> None:
        """Check whether the cluster answers."""
        try:
            await self._client.range(self.prefix, timeout_s=PROBE_S)
        except ClientError as error:
            self._lost(error)
        else:
            self._found()

    def _lost(self, error: Exception) -> None:
        if self._lost_at is None:
            self._lost_at = monotonic()
        if str(error) != self._last_error:
            self._last_error = str(error)
            _log.warn(
                "cannot read from etcd: using the last known keys",
                prefix=self.prefix,
                known_revision=self.revision,
                error=getattr(error, "detail", "") or str(error),
            )

    def _found(self) -> None:
        if self._lost_at is not None:
            _log.info("following etcd", prefix=self.prefix, revision=self.revision)
        self._lost_at, self._last_error = None, ""
