"""Signals: notify all waiting clients of an event."""

from __future__ import annotations

from contextlib import aclosing
from typing import TYPE_CHECKING

from corum.client.errors import Canceled, Compacted
from corum.client.requests import to_bytes
from corum.recipes._async.waiting import require_real_time
from corum.recipes.deadline import Deadline, shown
from corum.values import value

if TYPE_CHECKING:
    from corum.client._async.client import AsyncClient
    from corum.client.requests import Bytes


@value
class Notice:
    """A message and its revision. Wait for messages `after` it to miss none."""

    content: bytes
    revision: int


class AsyncSignal:
    """A key whose changes are notifications; every waiter gets each of them.

    Guarantees: `wait(after)` gives the first notice after a revision, also if it came before the
    call; so a waiter that passes on the revision of its last notice sees all of them, in order,
    over restarts of its own and broken connections. When it was away so long that notices have
    been compacted away, Compacted is raised. The sender does not learn which waiters got a notice.
    """

    def __init__(self, client: AsyncClient, name: Bytes) -> None:
        self.client = client
        self._key = to_bytes(name)

    async def notify(self, content: Bytes = b"") -> int:
        """Notify all waiters and return the notice's revision."""
        return (await self.client.put(self._key, content)).header.revision

    async def last(self) -> Notice:
        """The last notice; with revision 0 if there was none yet."""
        found = await self.client.get(self._key)
        return Notice(found.value, found.mod_revision) if found else Notice(b"", 0)

    async def wait(self, after: int | None = None, timeout_s: float | None = None) -> Notice:
        """The first notice after a revision; None: from now on. Raises TimeoutError, Compacted."""
        require_real_time(self.client)
        deadline = Deadline(timeout_s, f"a notice of {shown(self._key)}")
        if after is None:
            after = (await self.client.range(self._key)).header.revision
        while True:
            watch = self.client.watch(self._key, revision=after + 1, deletes=False)
            try:
                async with aclosing(watch):
                    left_s = deadline.left_s()
                    with deadline:
                        events = await watch.receive(left_s)
            except Compacted:
                found = await self.client.range(self._key)
                kv = found.kvs[0] if found.kvs else None
                if kv is None or kv.mod_revision <= after:  # nothing was missed
                    after = found.header.revision
                    continue
                if kv.version > 1:
                    raise
                return Notice(kv.value, kv.mod_revision)  # version 1, so none was missed
            if not events:
                raise Canceled("the client was closed")
            return Notice(events[0].value, events[0].kv.mod_revision)
