"""Queues for any number of producers and consumers, in any process.

Common guarantees: an item is given to one consumer, once, in order; it is stored like any other key
and outlives its producer. An item is lost if its consumer dies while processing it (at-most-once
delivery). For work that must be done, see `tasks`. When the answer to a `put` or `get` is lost
(Unavailable, DeadlineExceeded), the item may have been put, or may be gone; neither is repeated. A
`get` that is cancelled takes nothing, but may move an item to the end of an AsyncQueue. Keys are
the same as in Go's recipes.Queue and PriorityQueue.
"""

from __future__ import annotations

from collections import deque
from time import time_ns
from typing import TYPE_CHECKING

from corum.client._async.runtime import Guard, shielded
from corum.client.deadline import Deadline, shown
from corum.client.options import DEFAULT
from corum.client.requests import delete, get, mod_revision, put, to_bytes, version
from corum.client.results import RangeResult
from corum.common.values import Seconds
from corum.recipes._async.waiting import wait_change

if TYPE_CHECKING:
    from collections.abc import Callable

    from corum.client._async.client import AsyncClient
    from corum.client.requests import Bytes
    from corum.client.results import KeyValue

AHEAD_KEYS = 32  # oldest items read at once
PRIORITY_MAX = 65_535


class _Takable:
    """Base class of the queues, which store their items below a prefix."""

    def __init__(self, client: AsyncClient, name: Bytes) -> None:
        self.client = client
        self._prefix = to_bytes(name) + b"/"

    async def get(self, timeout_s: Seconds | None = None) -> bytes:
        """Remove and return the next item, waiting for one if necessary. Raises TimeoutError."""
        deadline = Deadline(timeout_s, f"an item of the queue {shown(self._prefix)}")
        while True:
            item, revision = await self._take(deadline.call_s(self.client))
            if item is not None:
                return item
            await wait_change(
                self.client, self._prefix, revision, deadline, prefix=True, deletes=False
            )

    async def try_get(self) -> bytes | None:
        """Remove and return the next item, or return None if the queue is empty."""
        return (await self._take(DEFAULT))[0]

    async def size(self) -> int:
        """Return the number of items in the queue."""
        return (await _count(self.client, self._prefix))[0]

    async def wait_size(self, fits: Callable[[int], bool], timeout_s: Seconds | None = None) -> int:
        """Wait until `fits(size)` is true and return the size; see the function `wait_size`."""
        return await wait_size(self.client, self._prefix, fits, timeout_s)

    async def _take(self, call_s: float | None) -> tuple[bytes | None, int]:
        """Take the next item. If the queue is empty, return None and the revision of the read."""
        raise NotImplementedError


class AsyncQueue(_Takable):
    """A FIFO queue, ordered by when the cluster committed each item.

    Guarantees: an item is given to one consumer, at most once, and outlives its producer. An item
    is lost if its consumer dies after taking it.
    Keys are `<name>/<nanoseconds>`; the order is that of their revisions, so clocks do not matter.
    (Go's Queue takes all keys that begin with its name, those of `<name>2/` too.)
    """

    def __init__(self, client: AsyncClient, name: Bytes) -> None:
        super().__init__(client, name)
        self._guard = Guard()
        # Caches the front of the queue. Later items have higher revisions and cannot overtake it.
        self._ahead: deque[KeyValue] = deque()

    async def put(self, item: Bytes) -> int:
        """Append an item and return its revision."""
        while True:
            key = self._prefix + str(time_ns()).encode()
            done = await self.client.txn([version(key) == 0], [put(key, item)])
            if done.succeeded:
                return done.header.revision

    async def peek(self) -> bytes | None:
        """Return the oldest item without removing it, or None if the queue is empty."""
        found = await self._first(1, DEFAULT)
        return found.kvs[0].value if found.kvs else None

    async def _take(self, call_s: float | None) -> tuple[bytes | None, int]:
        while True:
            with self._guard:
                found = self._ahead.popleft() if self._ahead else None
            if found is None:
                front = await self._first(AHEAD_KEYS, call_s)
                if not front.kvs:
                    return None, front.header.revision
                with self._guard:
                    self._ahead = deque(front.kvs)
            elif await self._claim(found):
                return found.value, 0

    async def _claim(self, found: KeyValue) -> bool:
        try:
            return await claim(self.client, found)
        except BaseException:
            with self._guard:
                self._ahead.clear()  # the popped item may still be first in the queue
            raise

    async def _first(self, limit: int, call_s: float | None) -> RangeResult:
        return await self.client.range(
            self._prefix, prefix=True, limit=limit, order="ascend", sort_by="mod", timeout_s=call_s
        )


class AsyncPriorityQueue(_Takable):
    """A queue that returns the lowest priority number first, and the oldest item among equals.

    Guarantees: an item is given to one consumer, at most once, and outlives its producer. An item
    is lost if its consumer dies after taking it. Keys are `<name>/<priority, 5 digits>/<number, 16
    digits>`. A permanent key `__<name>/<priority>` guards the numbering, so that it cannot restart
    during a put.
    """

    async def put(self, item: Bytes, priority: int = 0) -> int:
        """Add an item after those of the same priority (0 to 65,535). Returns its revision."""
        if not 0 <= priority <= PRIORITY_MAX:
            raise ValueError(f"priority {priority} is not in 0..{PRIORITY_MAX}")
        rank = self._prefix + b"%05d" % priority
        base = b"__" + rank
        while True:
            last = await self.client.range(
                rank + b"/", prefix=True, limit=1, order="descend", keys_only=True
            )
            number = int(last.kvs[0].key.rpartition(b"/")[2]) + 1 if last.kvs else 0
            key = b"%b/%016d" % (rank, number)
            unmoved = mod_revision(base) < last.header.revision + 1
            done = await self.client.txn([unmoved], [put(base), put(key, item)])
            if done.succeeded:
                return done.header.revision

    async def _take(self, call_s: float | None) -> tuple[bytes | None, int]:
        while True:
            found = await self.client.range(self._prefix, prefix=True, limit=1, timeout_s=call_s)
            if not found.kvs:
                return None, found.header.revision
            if await claim(self.client, found.kvs[0]):
                return found.kvs[0].value, 0


async def claim(client: AsyncClient, found: KeyValue) -> bool:
    """Claim an item by deleting its key. Returns False if another consumer was faster.

    If the call is cancelled after the deletion, it puts the item back.
    """
    taken = False

    async def take() -> None:
        nonlocal taken
        unmoved = mod_revision(found.key) == found.mod_revision
        taken = (await client.txn([unmoved], [delete(found.key)])).succeeded

    try:
        await shielded(take)
    except BaseException:
        if taken:
            await shielded(lambda: client.put(found.key, found.value))
        raise
    return taken


async def wait_size(
    client: AsyncClient,
    prefix: bytes,
    fits: Callable[[int], bool],
    timeout_s: Seconds | None = None,
) -> int:
    """Wait until `fits` accepts the number of keys below `prefix`, and return that number.

    The count is checked only at revision boundaries, and may have changed by the time this returns.
    Raises TimeoutError.
    """
    deadline = Deadline(timeout_s, f"a fitting number of keys below {shown(prefix)}")
    while True:
        size, revision = await _count(client, prefix)
        while not fits(size):
            events = await wait_change(client, prefix, revision, deadline, prefix=True)
            if not events:
                break  # the revision was compacted: count again
            for event in events:
                created = not event.deleted and event.kv.version == 1
                size += created - event.deleted
            revision = events[-1].kv.mod_revision
        else:
            return size


async def _count(client: AsyncClient, prefix: bytes) -> tuple[int, int]:
    """Return the number of keys below `prefix` and the revision of that count."""
    done = await client.txn([], [get(prefix, prefix=True, count_only=True)])
    found = done.results[0]
    assert isinstance(found, RangeResult), "a range answers a range"
    return found.count, done.header.revision
