"""A queue of keys below a prefix, the basis of locks, semaphores and elections.

Each contender puts a key of its session below a prefix. The store's revisions order the keys:
a smaller create revision is nearer to the front. A waiter watches the keys that are older than its
own.
"""

from __future__ import annotations

from contextlib import aclosing
from typing import TYPE_CHECKING

from corum.client.errors import Compacted, DeadlineExceeded, Unavailable
from corum.client.requests import create_revision, get, put
from corum.client.results import RangeResult
from corum.common.values import value
from corum.errors import LEASE_NOT_FOUND
from corum.recipes._async.runtime import shielded
from corum.recipes._async.session import retrying
from corum.recipes.errors import SessionExpired

if TYPE_CHECKING:
    from corum.client.requests import Condition
    from corum.client.results import KeyValue
    from corum.recipes._async.session import AsyncSession
    from corum.recipes.deadline import Deadline


@value
class Place:
    """A waiter's key, and its create revision, which determines its position in the queue."""

    key: bytes
    revision: int
    session: AsyncSession
    lease_id: int

    @property
    def is_lost(self) -> bool:
        """Whether the key's lease has ended, even if its session was opened again since."""
        return self.session.lost or self.session.lease_id != self.lease_id

    def condition(self) -> Condition:
        """Return a transaction condition that holds while this key is in the queue."""
        return create_revision(self.key) == self.revision


class AsyncWaitQueue:
    """A queue of waiters, each with a key below the prefix `own`.

    A waiter is admitted when the prefix `ahead` has fewer than `limit` keys older than its own.

    Invariant: `enter` either returns a place or leaves no key behind, however it ends.
    """

    def __init__(self, session: AsyncSession, own: bytes, ahead: bytes, limit: int = 1) -> None:
        assert limit > 0, f"limit {limit} must be positive"
        self._session = session
        self._own = own
        self._ahead = ahead
        self._limit = limit

    async def enter(self, content: bytes, deadline: Deadline) -> Place:
        """Join the queue and wait to be admitted.

        Raises TimeoutError, SessionExpired, ClientError.
        """
        self._session.check()
        key = self._session.reserve(self._own)
        try:
            place, is_first = await shielded(self._put, key, content)
            if not is_first:
                await self._wait(place, deadline)
        except BaseException:
            await shielded(self._session.withdraw, self._own, key)
            raise
        return place

    async def try_enter(self, content: bytes) -> Place | None:
        """Return a place if it is admitted without waiting, otherwise None."""
        self._session.check()
        key = self._session.reserve(self._own)
        try:
            place, is_first = await shielded(self._put, key, content)
            if not is_first:
                older, _ = await self._look(place)
                is_first = len(older) < self._limit
        except BaseException:
            await shielded(self._session.withdraw, self._own, key)
            raise
        if is_first:
            return place
        await self.leave(place)
        return None

    async def leave(self, place: Place) -> None:
        """Leave the queue, even if the caller is being cancelled."""
        await shielded(place.session.withdraw, self._own, place.key)

    async def _put(self, key: bytes, content: bytes) -> tuple[Place, bool]:
        """Create the key. Returns its place, and whether it is admitted already.

        It is safe to retry: a repeat finds the key with its original revision.
        """
        client, lease = self._session.client, self._session.lease_id
        look = get(self._ahead, prefix=True, count_only=True)
        make = put(key, content, lease=lease)
        try:
            done = await retrying(
                lambda: client.txn([create_revision(key) == 0], [look, make], [get(key)])
            )
        except LEASE_NOT_FOUND:
            await self._session._lease_not_found(lease)
            raise SessionExpired("the session has ended") from None
        found = done.results[0]
        assert isinstance(found, RangeResult), "a range comes first in both branches"
        if done.succeeded:
            return Place(key, done.header.revision, self._session, lease), found.count < self._limit
        return Place(key, found.kvs[0].create_revision, self._session, lease), False

    async def _look(self, place: Place) -> tuple[tuple[KeyValue, ...], int]:
        """Return the keys ahead of `place`, newest first, and the revision of the read.

        If the limit is 1, only the immediate predecessor is returned.
        """
        older = get(
            self._ahead,
            prefix=True,
            keys_only=True,
            limit=1 if self._limit == 1 else 0,
            order="descend",
            sort_by="create",
            max_create_revision=place.revision - 1,
        )
        done = await retrying(lambda: self._session.client.txn([place.condition()], [older], []))
        if not done.succeeded:
            raise SessionExpired("the key of the session is gone")
        found = done.results[0]
        assert isinstance(found, RangeResult), "a range answers a range"
        return found.kvs, done.header.revision

    async def _wait(self, place: Place, deadline: Deadline) -> None:
        while True:
            if place.is_lost:
                raise SessionExpired("the session has ended")
            try:
                older, revision = await self._look(place)
            except (Unavailable, DeadlineExceeded):
                if deadline.left_s() == 0:
                    raise
                continue  # keep waiting through an outage while the session is alive
            if len(older) < self._limit:
                return
            try:
                if self._limit == 1:
                    await self._wait_deleted(older[0].key, revision, deadline)
                else:
                    await self._wait_for_place({kv.key for kv in older}, revision, deadline)
            except Compacted:
                pass  # the revision was compacted; read the queue again

    async def _wait_deleted(self, key: bytes, revision: int, deadline: Deadline) -> None:
        """Wait for the predecessor's key to be deleted, so one release wakes only one waiter."""
        watch = await self._session.watch(key, revision=revision + 1, puts=False)
        async with aclosing(watch.follows_read()):
            await self._session.events_of(watch, deadline)

    async def _wait_for_place(self, older: set[bytes], revision: int, deadline: Deadline) -> None:
        """Watch deletions until fewer than `limit` of the `older` keys remain."""
        watch = await self._session.watch(
            self._ahead, prefix=True, revision=revision + 1, puts=False
        )
        async with aclosing(watch.follows_read()):
            while len(older) >= self._limit:
                events = await self._session.events_of(watch, deadline)
                older.difference_update(event.key for event in events)
