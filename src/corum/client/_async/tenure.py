"""A tenure: the life of one renewed lease, and of the keys that its owner attaches to it.

    running --(the lease is lost or revoked, or its client is closed)--> over

Over is final. A session that is opened again gets another tenure, so what depended on the earlier
one cannot come back to life.

While it runs, no key stays against its owner's will. A deletion that fails is *owed*, and is
repeated in the background. A put without an answer makes its key *doubtful*: a member that was
paused may apply it at any later time, so the tenure keeps looking for that key.
"""

from __future__ import annotations

import sys
from contextlib import suppress
from typing import TYPE_CHECKING
from weakref import WeakSet

from corum.client import errors
from corum.client._async.runtime import Background, Guard, Notifier, graced, sleep
from corum.client.deadline import GRACE_S, Deadline
from corum.client.errors import ClientError, DeadlineExceeded, SessionExpired, Unavailable
from corum.client.options import DEFAULT
from corum.common.values import Seconds
from corum.errors import LEASE_NOT_FOUND

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from typing import Any, TypeAlias, TypeVar

    from corum.client._async.keys import AsyncKeys
    from corum.client._async.leases import AsyncLease
    from corum.client._async.watch import AsyncWatch
    from corum.client.requests import Bytes
    from corum.client.results import Event

    T = TypeVar("T")
    Repair: TypeAlias = Callable[[float | None], Awaitable[None]]
    """Makes a key what its owner wants it to be now, within a timeout. Raises ClientError."""

TTL_S = 60
"""The default of Go's clientv3/concurrency."""
REPEAT_TIMES_MAX = 20
REPEAT_WAIT_S = 0.1
SWEEP_MIN_S = 0.5
SWEEP_MAX_S = 4.0
DOUBTFUL_MAX = 10_000  # the newest are kept
ENDED = "the session has ended"
_REFUSALS = (
    errors.InvalidArgument,
    errors.PermissionDenied,
    errors.ResourceExhausted,
    errors.Unauthenticated,
)


class Tenure:
    """Keeps `lease` alive. Threads (tasks) may share it."""

    def __init__(self, client: AsyncKeys, lease: AsyncLease) -> None:
        self.client = client
        self.lease = lease
        self._changed = Notifier()
        self._guard = Guard()  # protects the fields below
        self._has_ended = False
        self._watches: WeakSet[AsyncWatch] = WeakSet()
        self._reserved: set[bytes] = set()
        self._failures = 0  # writes that may still be applied
        self._owed: dict[bytes, Repair] = {}
        self._doubtful: dict[bytes, Repair] = {}
        self._is_sweeping = False
        lease.when_abandoned = self.end
        lease.keep_alive(self.end)

    @classmethod
    async def begin(cls, client: AsyncKeys, ttl_s: Seconds, deadline: Deadline) -> Tenure:
        """Grant a lease. One whose answer is lost, or whose caller is cancelled, expires unused."""
        lease = await retrying(
            lambda: client.lease(ttl_s, timeout_s=deadline.call_s(client)), deadline
        )
        return cls(client, lease)

    @property
    def is_over(self) -> bool:
        return self._has_ended or self.lease.lost

    def check(self) -> None:
        """Raise SessionExpired if the tenure is over."""
        if self.lease.is_left:
            raise SessionExpired(
                "the session belongs to the process that forked this one: open another one here"
            )
        if self.is_over:
            raise SessionExpired(ENDED)

    async def wait_over(self, deadline: Deadline) -> None:
        with deadline:
            seen = self._changed.version
            while not self.is_over:
                await self._changed.wait(seen, deadline.left_s())
                seen = self._changed.version

    async def end(self) -> None:
        """Stop renewing and wake all waiters. The keys stay until the lease expires."""
        with self._guard:
            self._has_ended = True
            watches = list(self._watches)
        self._changed.notify()
        await self.lease.release()
        for watch in watches:
            await watch.aclose()

    async def aclose(self) -> None:
        """End the tenure and delete its keys. Raises ClientError; it can then be repeated."""
        await self.end()
        await graced(self.lease.revoke)

    # Waiting ---------------------------------------------------------------------------------

    async def watch(self, key: Bytes, **options: Any) -> AsyncWatch:
        """Return a watch that is closed when the tenure ends; read it with `events_of`."""
        watch = self.client.watch(key, **options)
        with self._guard:
            self._watches.add(watch)
        if self.is_over:
            await watch.aclose()
        return watch

    # Keys ------------------------------------------------------------------------------------

    def reserve(self, prefix: bytes) -> bytes:
        """Reserve a key `<prefix><lease id in hex>` that nobody else uses, until `free`.

        The first key has the same name as in Go's recipes. Further ones get a numeric suffix. After
        a failed write all keys get new names, so that it cannot hit the key of a later holder.
        """
        with self._guard:
            stem = b"%b%x" % (prefix, self.lease.lease_id)
            stem += b"-%d" % self._failures if self._failures else b""
            key, number = stem, 0
            while key in self._reserved:
                number += 1
                key = b"%b.%d" % (stem, number)
            self._reserved.add(key)
        return key

    def free(self, key: bytes) -> None:
        with self._guard:
            self._reserved.discard(key)

    def is_doubtful(self, key: bytes) -> bool:
        return key in self._doubtful

    async def write(
        self, key: bytes, repair: Repair, put: Callable[[], Awaitable[T]], deadline: Deadline
    ) -> T:
        """Run `put`, which attaches `key` to the lease and may be repeated.

        Raises SessionExpired, ClientError.
        """

        async def attempt() -> T:
            self.check()
            try:
                return await put()
            except LEASE_NOT_FOUND:
                await self.end()
                raise SessionExpired(ENDED) from None
            except _REFUSALS:
                raise
            except BaseException:
                self._remember(self._doubtful, key, repair)
                raise

        with self._guard:
            for table in (self._owed, self._doubtful):
                if key in table:
                    table[key] = repair  # the key has a new owner
        return await retrying(attempt, deadline)

    async def undo(self, key: bytes, repair: Repair, *, is_hurried: bool = False) -> None:
        """Run `repair` now or, if that fails, as soon as it works.

        A hurried caller waits only briefly, and not at all if its put has just had no answer.
        """
        is_hopeless = self.is_doubtful(key) and not isinstance(sys.exception(), KeyboardInterrupt)

        async def attempt() -> None:
            try:
                await repair(GRACE_S if is_hurried else DEFAULT)
            except BaseException:
                self._remember(self._owed, key, repair)
                raise

        async def attempts() -> None:
            # A broken connection is retried here: a program that exits next has no background.
            with suppress(ClientError):
                await retrying(attempt, Deadline(0 if is_hurried else GRACE_S))

        if self.is_over:
            return
        if is_hurried and is_hopeless:
            self._remember(self._owed, key, repair)
        else:
            await graced(attempts)

    def _remember(self, table: dict[bytes, Repair], key: bytes, repair: Repair) -> None:
        with self._guard:
            self._failures += 1
            table[key] = repair
            if len(self._doubtful) > DOUBTFUL_MAX:
                del self._doubtful[next(iter(self._doubtful))]
            was_sweeping, self._is_sweeping = self._is_sweeping, True
        self._changed.notify()
        if not was_sweeping:
            Background(self._sweep)

    async def _sweep(self) -> None:
        pause_s = SWEEP_MIN_S / 2
        while True:
            seen = self._changed.version
            with self._guard:
                if self.is_over or not (self._owed or self._doubtful):
                    self._is_sweeping = False
                    return
                owed, self._owed = self._owed, {}
            is_calm = await self._repair_doubtful()
            for key, repair in owed.items():
                try:
                    await repair(DEFAULT)
                except ClientError as error:
                    is_calm &= isinstance(error, _REFUSALS)
                    with self._guard:
                        self._owed.setdefault(key, repair)
            pause_s = min(2 * pause_s, SWEEP_MAX_S) if is_calm else SWEEP_MIN_S
            with suppress(TimeoutError):
                await self._changed.wait(seen, pause_s)

    async def _repair_doubtful(self) -> bool:
        """Repair the doubtful keys that exist. Returns False if a call failed."""
        try:
            if self._doubtful:
                for key in (await self.client.time_to_live(self.lease, keys=True)).keys:
                    if repair := self._doubtful.get(key):
                        await repair(DEFAULT)
        except ClientError:
            return False
        return True


async def events_of(watch: AsyncWatch, deadline: Deadline) -> tuple[Event, ...]:
    """Read a tenure's watch. Raises TimeoutError, SessionExpired, Compacted."""
    with deadline:
        events = await watch.receive(deadline.left_s())
    if not events:
        raise SessionExpired(ENDED)
    return events


async def retrying(work: Callable[[], Awaitable[T]], deadline: Deadline | None = None) -> T:
    """Run `work`, retrying while no member can serve it; it must be idempotent.

    After a silent member, the next one is tried only if the caller has given a longer timeout.
    """
    for _ in range(REPEAT_TIMES_MAX):
        try:
            return await work()
        except (Unavailable, DeadlineExceeded) as error:
            left_s = None if deadline is None else deadline.left_s()
            if left_s == 0 or isinstance(error, errors.Unreachable):
                raise
            if isinstance(error, DeadlineExceeded) and (left_s is None or left_s <= GRACE_S):
                raise
            await sleep(REPEAT_WAIT_S)
    return await work()
