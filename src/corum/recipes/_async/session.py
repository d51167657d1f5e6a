"""A session: a lease that is kept alive, and the keys attached to it.

Recipes use a session to survive a holder's failure. If the process exits, or hangs or is cut off
for longer than the TTL, the server deletes the session's keys and other clients continue.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING
from weakref import WeakSet

from corum.client.errors import ClientError, DeadlineExceeded, Unavailable
from corum.recipes._async.runtime import Background, Guard, Notifier, shielded, sleep
from corum.recipes._async.waiting import require_real_time
from corum.recipes.deadline import Deadline
from corum.recipes.errors import SessionExpired

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from typing import Any, TypeVar

    from corum.client._async.client import AsyncClient, AsyncWatch
    from corum.client._async.leases import AsyncLease
    from corum.client.requests import Bytes
    from corum.client.results import Event

    T = TypeVar("T")

TTL_S = 60
"""The default of Go's clientv3/concurrency."""
REPEAT_TIMES_MAX = 20
REPEAT_WAIT_S = 0.1
SWEEP_WAIT_S = 0.5


class AsyncSession:
    """A lease and the keys attached to it. Use it as a context manager, or `open` and `aclose` it.

    Guarantees: as long as `lost` is false the lease was alive when it was last renewed, and it
    stays alive for the rest of its TTL by this machine's clock (it counts from when the renewal was
    *sent*, so it errs on the safe side). When it ends, all its keys are deleted atomically. Does
    not guarantee that this process notices before others do: it may be paused by its machine right
    after checking `lost`. An action that must not happen twice therefore has to be guarded where it
    happens, by the condition or the fencing token that the recipes give.

    A lost session stays `lost` until it is opened again, so that no holder misses the loss. Locks
    that are acquired meanwhile use a replacement lease, which ends when this session is closed.

    One session may be shared by all threads (tasks) and recipes of a program, but not by forked
    children. In a child, the session and its locks count as `lost`, and closing it does nothing.
    The parent keeps its locks; the child must open its own session.
    """

    def __init__(self, client: AsyncClient, ttl_s: int = TTL_S) -> None:
        """Create a session; `open` grants its lease.

        If this process dies, others wait up to `ttl_s` seconds for its keys to expire.
        """
        require_real_time(client)
        self.client = client
        self._ttl_s = ttl_s
        self._lease: AsyncLease | None = None
        self._ended = False
        self._closed = False
        self._replacement: AsyncSession | None = None
        self._end = Notifier()
        self._guard = Guard()
        self._watches: WeakSet[AsyncWatch] = WeakSet()
        self._numbers: dict[bytes, set[int]] = {}
        self._failed_deletions = 0
        self._leftovers: list[tuple[bytes, bytes]] = []
        self._sweeper: Background | None = None

    async def open(self) -> AsyncSession:
        """Grant the lease and keep it alive. A lost or closed session gets a new lease."""
        if self.is_left:
            self.check()
        if self._lease is not None and not self.lost:
            return self
        previous = self._lease
        if previous is not None:
            await self._end_lease(previous)
            await previous.release()
        try:
            await shielded(self._grant, previous)
        except BaseException:
            if previous is None:
                await shielded(self.aclose)
            raise
        return self

    async def __aenter__(self) -> AsyncSession:
        return self if self.is_left else await self.open()

    async def __aexit__(self, *_: object) -> None:
        try:
            await self.aclose()
        except (Unavailable, DeadlineExceeded):
            pass  # the cluster is unreachable; the lease expires anyway

    @property
    def lease_id(self) -> int:
        """The lease id. Attach your own keys to it to have them deleted with the session."""
        return self._granted().lease_id

    @property
    def ttl_s(self) -> int:
        return self._granted().ttl_s

    @property
    def lost(self) -> bool:
        """Whether the session is closed, or its lease has or may have expired."""
        return self._ended or self._granted().lost

    @property
    def is_left(self) -> bool:
        """Whether the session belongs to the process that forked this one."""
        return self._lease is not None and self._lease.is_left

    async def wait_lost(self, timeout_s: float | None = None) -> None:
        """Wait until the session has ended. Raises TimeoutError."""
        seen = self._end.version
        if not (self._ended or self.is_left):
            with Deadline(timeout_s, "the end of the session"):
                await self._end.wait(seen, timeout_s)

    async def aclose(self) -> None:
        """Revoke the lease, which deletes all keys of the session at once. Idempotent."""
        if self._lease is not None and not self.is_left:
            self._closed = True
            await self._end_lease(self._lease)
            await self._lease.release()
            if self._replacement is not None:
                await self._replacement.aclose()
            await self._lease.revoke()
            await self._stop_sweeping()

    async def orphan(self) -> None:
        """Stop renewing but leave the lease: its keys stay until the TTL has passed."""
        if self.is_left:
            return
        self._closed = True
        await self._end_lease(self._granted())
        await self._granted().release()
        if self._replacement is not None:
            await self._replacement.orphan()
        await self._stop_sweeping()

    async def _grant(self, previous: AsyncLease | None) -> None:
        lease = await self.client.lease(self._ttl_s)
        with self._guard:
            # If another caller has already replaced the lease, this one is left to expire.
            if self._lease is previous:
                self._lease, self._ended, self._closed = lease, False, False
                lease.keep_alive(partial(self._end_lease, lease))

    def _granted(self) -> AsyncLease:
        if self._lease is None:
            raise SessionExpired("the session is not open yet: use `with`, or call open()")
        return self._lease

    async def _end_lease(self, lease: AsyncLease) -> None:
        """Mark the session as ended and wake its waiters, unless it has a newer lease."""
        with self._guard:
            if lease is not self._lease:
                return
            self._ended = True
            watches = list(self._watches)
            self._end.notify()
        for watch in watches:
            await watch.aclose()

    async def _stop_sweeping(self) -> None:
        sweeper = self._sweeper
        if sweeper is not None:
            await sweeper.aclose()

    # For recipes -----------------------------------------------------------------------------

    async def _usable(self) -> AsyncSession:
        """Return this session or, if it has expired, a replacement that is opened as needed."""
        if not self.lost or self.is_left:
            return self
        with self._guard:
            if self._closed:
                return self
            current = self._replacement
        if current is not None and not current.lost:
            return current
        fresh = await AsyncSession(self.client, self._ttl_s).open()
        with self._guard:
            if self._replacement is current and not self._closed:
                self._replacement = fresh
                return fresh
        await shielded(fresh.__aexit__)  # another caller has already opened a replacement
        return self._replacement or self

    async def _lease_not_found(self, lease_id: int) -> None:
        """End the session because the server does not know its lease."""
        lease = self._granted()
        if lease.lease_id == lease_id:
            await self._end_lease(lease)

    def check(self) -> None:
        """Raise SessionExpired if the session has ended or belongs to the parent process."""
        if self.is_left:
            raise SessionExpired(
                "the session belongs to the process that forked this one: open another one here"
            )
        if self.lost:
            raise SessionExpired("the session has ended")

    async def watch(self, key: Bytes, **options: Any) -> AsyncWatch:
        """Return a watch that is closed when the session ends; read it with `events_of`."""
        watch = self.client.watch(key, **options)
        with self._guard:
            self._watches.add(watch)
            ended = self._ended
        if ended:
            await watch.aclose()
        return watch

    async def events_of(self, watch: AsyncWatch, deadline: Deadline) -> tuple[Event, ...]:
        """Return the watch's next events. Raises TimeoutError, SessionExpired, Compacted."""
        with deadline:
            events = await watch.receive(deadline.left_s())
        if not events:
            raise SessionExpired("the session has ended")
        return events

    def reserve(self, prefix: bytes) -> bytes:
        """Reserve a key `<prefix><lease id in hex>` that no other thread of this session uses.

        The first key has the same name as in Go's recipes, for compatibility. While it is in use,
        further keys get a numeric suffix. Release a key with `withdraw`.

        A deletion that has failed may still be applied later, for example by a member that was
        paused. Keys then get new names, so that it cannot remove the key of a later holder.
        """
        with self._guard:
            taken = self._numbers.setdefault(prefix, set())
            number = next(n for n in range(len(taken) + 1) if n not in taken)
            taken.add(number)
            suffix = b"-%d" % self._failed_deletions if self._failed_deletions else b""
        return b"%b%x%b%b" % (prefix, self.lease_id, suffix, b".%d" % number if number else b"")

    async def withdraw(self, prefix: bytes, key: bytes) -> None:
        """Delete a reserved key, now or, if the cluster does not answer, as soon as it does."""
        if not self.lost:
            try:
                await retrying(partial(self._delete, key))
            except ClientError:
                with self._guard:
                    self._leftovers.append((prefix, key))
                    if self._sweeper is None:
                        self._sweeper = Background(self._sweep)
                return
        self._free(prefix, key)

    async def _delete(self, key: bytes) -> None:
        try:
            await self.client.delete(key)
        except ClientError:
            with self._guard:
                self._failed_deletions += 1
            raise

    def _free(self, prefix: bytes, key: bytes) -> None:
        number = int(key.removeprefix(prefix).partition(b".")[2] or 0)
        with self._guard:
            taken = self._numbers[prefix]
            taken.discard(number)
            if not taken:
                del self._numbers[prefix]

    async def _sweep(self) -> None:
        """Retry deletions that failed earlier."""
        while True:
            seen = self._end.version
            with self._guard:
                leftover = self._leftovers[-1] if self._leftovers and not self.lost else None
                if leftover is None:
                    self._sweeper = None
                    return
            try:
                await self._delete(leftover[1])
            except ClientError:
                try:
                    await self._end.wait(seen, SWEEP_WAIT_S)
                except TimeoutError:
                    pass
                continue
            with self._guard:
                self._leftovers.remove(leftover)
            self._free(*leftover)


async def retrying(work: Callable[[], Awaitable[T]]) -> T:
    """Run `work`, retrying while no member can serve it; it must be idempotent."""
    for _ in range(REPEAT_TIMES_MAX):
        try:
            return await work()
        except Unavailable:
            await sleep(REPEAT_WAIT_S)
    return await work()
