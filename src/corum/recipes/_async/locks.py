"""Locks: mutex, read/write lock, semaphore. Waiters are served in the order of their arrival.

Common guarantees: while a lock is held and its session lives, no process, thread or task holds a
conflicting lock. For the mutex and the read/write lock, this includes Go's clientv3. A dead holder
loses the lock after its session's TTL. An `acquire` that fails, times out or is cancelled leaves no
key behind.

No such lock can guarantee that a holder notices in time that its session has ended. It may be
paused (garbage collection, a suspended machine) between checking `held` and acting, while the next
holder already has the lock. Therefore:

- changes in etcd itself go into a transaction with `condition()`: it fails when the lock is lost;
- changes elsewhere carry the fencing token that `acquire` gives: it grows with every holder,
  and the resource refuses tokens smaller than the largest it has seen.
"""

from __future__ import annotations

from contextvars import ContextVar
from functools import partial
from typing import TYPE_CHECKING
from weakref import ref

from corum.client.requests import to_bytes
from corum.recipes._async.runtime import Guard, caller_id
from corum.recipes._async.wait_queue import AsyncWaitQueue
from corum.recipes.deadline import Deadline, shown
from corum.recipes.errors import NotHeld

if TYPE_CHECKING:
    from corum.client.requests import Bytes, Condition
    from corum.recipes._async.session import AsyncSession
    from corum.recipes._async.wait_queue import Place


class _Hold:
    """Identifies one acquisition of a lock until it is released."""


# Subtasks inherit a context, and a context is never reused, unlike the id of a thread or task.
_own_holds: ContextVar[tuple[ref[_Hold], ...]] = ContextVar("corum_lock_holds", default=())
OWN_HOLDS_MAX = 256  # only the newest are tracked, to keep `acquire` fast with many locks


class AsyncLock:
    """The common part of all locks. Create an AsyncMutex, AsyncSemaphore or AsyncReadWriteLock.

    May be shared by threads (tasks): each `acquire` queues separately, and as with
    `threading.Lock`, any of them may release. Use it as a context manager. After its session has
    expired, `acquire` continues on a new lease.
    """

    def __init__(self, session: AsyncSession, own: bytes, ahead: bytes, limit: int = 1) -> None:
        self.session = session
        self._own = own
        self._queue = partial(AsyncWaitQueue, own=own, ahead=ahead, limit=limit)
        self._guard = Guard()
        self._places: dict[int, Place] = {}  # by fencing token, oldest first
        self._holds: dict[int, _Hold] = {}  # by token
        self._entered: dict[int, list[int]] = {}  # tokens of `with` blocks, by thread or task

    async def acquire(self, timeout_s: float | None = None) -> int:
        """Acquire the lock. Returns a fencing token larger than that of any earlier holder.

        Raises TimeoutError after `timeout_s` seconds of waiting, SessionExpired, ClientError.
        """
        deadline = Deadline(timeout_s, f"the lock {shown(self._own)}")
        queue = self._queue(await self.session._usable())
        return self._hold(await queue.enter(b"", deadline))

    async def try_acquire(self) -> int | None:
        """Acquire the lock without waiting. Returns the fencing token, or None if it is taken."""
        place = await self._queue(await self.session._usable()).try_enter(b"")
        return None if place is None else self._hold(place)

    async def release(self, token: int | None = None) -> None:
        """Release the lock. Raises NotHeld.

        If this object holds the lock several times, `token` selects one; the default is the latest.
        When the cluster does not answer, the session goes on trying in the background.
        """
        with self._guard:
            token = self._default_token() if token is None else token
            place = self._places.pop(token, None)
            self._holds.pop(token, None)
        if place is None:
            raise NotHeld("released without being held")
        await self._queue(place.session).leave(place)

    @property
    def held(self) -> bool:
        """Whether this object holds the lock, as far as this process knows."""
        with self._guard:
            place = self._places.get(self._default_token())
        return place is not None and not place.is_lost

    async def wait_lost(self, token: int | None = None, timeout_s: float | None = None) -> None:
        """Wait until the lease of the held lock has ended. Raises NotHeld, TimeoutError."""
        place = self._place(token)
        if not place.is_lost:
            await place.session.wait_lost(timeout_s)

    def condition(self, token: int | None = None) -> Condition:
        """Return a transaction condition that holds while the lock is held.

        For `token`, see `release`. Raises NotHeld.
        """
        return self._place(token).condition()

    def _place(self, token: int | None) -> Place:
        with self._guard:
            place = self._places.get(self._default_token() if token is None else token)
        if place is None:
            raise NotHeld("not held")
        return place

    async def __aenter__(self) -> int:
        token = await self.acquire()
        with self._guard:
            self._entered.setdefault(caller_id(), []).append(token)
        return token

    async def __aexit__(self, *_: object) -> None:
        with self._guard:
            tokens = self._entered[caller_id()]
            token = tokens.pop()
            if not tokens:
                del self._entered[caller_id()]
        await self.release(token)

    def _hold(self, place: Place) -> int:
        hold = _Hold()
        earlier = [one for one in _own_holds.get() if one()]
        _own_holds.set((*earlier, ref(hold))[-OWN_HOLDS_MAX:])
        with self._guard:
            self._places[place.revision] = place
            self._holds[place.revision] = hold
        return place.revision

    def _default_token(self) -> int:
        """Return the token to use when the caller passes none.

        A caller that lost the lock must never get its successor's token. So until the lost hold is
        released, each caller gets the token of its own hold, or else the lost one.
        """
        tokens = [token for token, place in self._places.items() if place.is_lost]
        if tokens:
            own = {one() for one in _own_holds.get()}
            tokens += [token for token, hold in self._holds.items() if hold in own]
        return next(reversed(tokens or self._places), 0)


class AsyncMutex(AsyncLock):
    """One holder at a time; first come, first served.

    Guarantees: while it is held and the session lives nobody else holds it. Does not guarantee that
    a holder whose session has ended notices at once: use `condition()` or the fencing token. Keys
    are `<name>/<lease id in hex>`, as in Go's `concurrency.Mutex`, `etcdctl lock` and the Lock
    service, so all of them can share a lock. All keys below `<name>/` are reserved for the lock.
    Not reentrant: a second `acquire` waits, in the same thread too.
    """

    def __init__(self, session: AsyncSession, name: Bytes) -> None:
        prefix = to_bytes(name) + b"/"
        super().__init__(session, prefix, prefix)


class AsyncSemaphore(AsyncLock):
    """At most `limit` holders at a time; first come, first served.

    Guarantees: there are never more than `limit` holders with a live session. The limits of
    `AsyncMutex` apply here too. All clients must use the same `limit`, because each checks its own
    position in the queue. There is no such recipe in Go; keys are `<name>/<lease id in hex>` with a
    numeric suffix if a session acquires more than once. Every release is seen by every waiter.
    """

    def __init__(self, session: AsyncSession, name: Bytes, limit: int) -> None:
        prefix = to_bytes(name) + b"/"
        super().__init__(session, prefix, prefix, limit)


class AsyncReadWriteLock:
    """A lock for many readers or one writer.

    A waiting writer blocks later readers, so it cannot starve.

    Guarantees: as long as its session lives, a writer excludes all other holders, and a reader
    excludes writers. The limits of `AsyncMutex` apply here too. `reader` and `writer` are the two
    locks to acquire. Keys are `<name>/read/...` and `<name>/write/...`, as in Go's recipes.RWMutex,
    with which it is compatible. A reader that wants to write must release first, else it waits for
    itself.
    """

    def __init__(self, session: AsyncSession, name: Bytes) -> None:
        prefix = to_bytes(name) + b"/"
        self.reader = AsyncLock(session, prefix + b"read/", prefix + b"write/")
        self.writer = AsyncLock(session, prefix + b"write/", prefix)
