"""A cached prefix: a range of keys in this process's memory, kept current by a watch."""

from __future__ import annotations

import logging
from contextlib import aclosing, suppress
from datetime import UTC, datetime
from typing import TYPE_CHECKING
from weakref import WeakSet

from corum.client._async.downloads import PAGE_KEYS, pages
from corum.client._async.runtime import Background, Guard, Notifier, sleep
from corum.client.deadline import Deadline, shown
from corum.client.errors import ClientError, DeadlineExceeded, OutOfRange, Unavailable, compacted
from corum.client.requests import range_request, to_bytes
from corum.common.values import Seconds
from corum.recipes._async.waiting import require_real_time
from corum.recipes.arguments import check_client
from corum.recipes.errors import RecipeError
from corum.recipes.range_state import Change, Earlier, RangeState, Unseen

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from corum.client._async.client import AsyncClient
    from corum.client._async.watch import AsyncWatch
    from corum.client.requests import Bytes
    from corum.client.results import KeyValue

RETRY_S = 0.2
REFUSED_RETRY_S = 1.0

log = logging.getLogger("corum.recipes")


class AsyncMirror:
    """A local copy of all keys below a prefix, kept up to date by a watch. Use it as a context
    manager.

    Guarantees: the copy is the exact state of the cluster at `revision`. It never shows part of a
    transaction and never goes back, even after broken connections and compactions. After a
    restore from a backup it loads the restored state, even at a lower revision. It may be older
    than the cluster's newest state, by one message or for as long as the cluster is unreachable.
    After a write, `wait_revision` waits until the copy contains it. A forked child must open the
    mirror again; until then, reading raises an error.

    If the cluster refuses the watch, for example for a missing permission, the mirror logs that and
    tries again every second. Meanwhile, calls that would wait raise the cluster's error.
    """

    def __init__(self, client: AsyncClient, prefix: Bytes) -> None:
        check_client(client, __name__)
        require_real_time(client)
        self.client = client
        self.prefix = to_bytes(prefix)
        self._ranges = RangeState()
        self._life: int | None = None  # the session's fork count at the last load
        self._guard = Guard()
        self._changed = Notifier()
        self._readers: WeakSet[AsyncChanges] = WeakSet()
        self._earlier: Earlier | None = None
        self._watch: AsyncWatch | None = None
        self._background: Background | None = None
        self._closed = False
        self._failure: Exception | None = None
        self._interrupted_at: datetime | None = None  # until the copy is verified or loaded again
        self._past_loss: datetime | None = None  # the client reports it until its next probe

    async def open(self) -> AsyncMirror:
        """Read the range and follow it from now on."""
        if self.is_open and not self._closed:
            return self
        self._watch = None
        self._closed = False
        self._failure = None
        await self._load()
        self._background = Background(self._follow)
        return self

    @property
    def is_open(self) -> bool:
        """Whether this process has opened the mirror."""
        return self._background is not None and self._life == self.client.session.life

    async def __aenter__(self) -> AsyncMirror:
        return await self.open()

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def aclose(self) -> None:
        """Stop following; the last state can still be read."""
        if not self.is_open:
            return
        with self._guard:
            self._closed = True
            watch = self._watch
        self._note_interruption()
        self._changed.notify()
        if watch is not None:
            await watch.aclose()
        if self._background is not None:
            await self._background.aclose()

    # The state -------------------------------------------------------------------------------

    @property
    def _state(self) -> RangeState:
        """The state, for reading. Raises RecipeError unless this process opened the mirror."""
        if self._life != self.client.session.life:
            name = shown(self.prefix)
            if self._life is None:
                raise RecipeError(f"{name} is not followed yet: use `with`, or call open()")
            raise RecipeError(f"{name} was followed by the process that forked this one: open() it")
        return self._ranges

    @property
    def revision(self) -> int:
        """Revision of the state. Revisions that did not touch the range are not counted."""
        return self._state.revision

    @property
    def stale_since(self) -> datetime | None:
        """The time in UTC since which the copy may be out of date, or None while it is followed."""
        lost_since = self.client.lost_since
        return self._interrupted_at or (None if lost_since == self._past_loss else lost_since)

    def get(self, key: Bytes) -> KeyValue | None:
        return self._state.kvs.get(to_bytes(key))

    def __len__(self) -> int:
        return len(self._state.kvs)

    def __contains__(self, key: Bytes) -> bool:
        return to_bytes(key) in self._state.kvs

    def snapshot(self) -> dict[bytes, KeyValue]:
        """Return a consistent copy of all keys."""
        with self._guard:
            return dict(self._state.kvs)

    def look[T](self, at: Callable[[Mapping[bytes, KeyValue]], T]) -> T:
        """Call `at` with the current state and return its result.

        `at` must be quick and must not block.
        """
        with self._guard:
            return at(self._state.kvs)

    async def wait_for[T](
        self,
        look: Callable[[Mapping[bytes, KeyValue]], T | None],
        timeout_s: Seconds | None = None,
        what: str = "a certain state",
    ) -> T:
        """Wait until `look(state)` is truthy and return its result. Raises TimeoutError.

        `look` is called for the present state and after changes; it must be quick and not wait.
        The error names `what`.
        """
        deadline = Deadline(timeout_s, f"{what} of {shown(self.prefix)}")
        while True:
            version = self._changed.version
            found = self.look(look)
            if found:
                return found
            self._check()
            with deadline:
                await self._changed.wait(version, deadline.left_s())

    async def wait_revision(self, revision: int, timeout_s: Seconds | None = None) -> None:
        """Wait until the copy includes `revision`, which must have changed the range."""
        await self.wait_for(lambda _: self._state.revision >= revision, timeout_s)

    def changes(self) -> AsyncChanges:
        """Return an iterator of future changes; see `AsyncChanges`."""
        reader = AsyncChanges(self)
        with self._guard:
            self._readers.add(reader)
        return reader

    def record(self, earlier: Earlier) -> None:
        """Keep the values that changes replace in `earlier`."""
        self._earlier = earlier

    # Following -------------------------------------------------------------------------------

    def _check(self) -> None:
        if (failure := self._failure) is not None:
            raise failure
        if self._closed:
            raise RecipeError("the mirror has been closed")

    def _note_interruption(self) -> None:
        self._interrupted_at = self.stale_since or datetime.now(UTC)

    def _note_resumption(self) -> None:
        with self._guard:
            if not self._closed:
                self._past_loss = self.client.lost_since
                self._interrupted_at = None

    async def _follow(self) -> None:
        while not self._closed:
            try:
                try:
                    await self._follow_on()
                except OutOfRange:  # compacted, or restored to an earlier revision
                    self._note_interruption()
                    await self._reload()
            except Exception as error:  # raised again in the waiters
                self._note_interruption()
                was_following = self._failure is None
                self._failure = error
                self._changed.notify()
                if self.client.session.is_closed or not isinstance(error, ClientError):
                    return
                if was_following:
                    log.warning("%s is not followed: %s; trying again", shown(self.prefix), error)
                await self._pause()

    async def _pause(self) -> None:
        version = self._changed.version
        if not self._closed:
            with suppress(TimeoutError):
                await self._changed.wait(version, REFUSED_RETRY_S)

    async def _follow_on(self) -> None:
        """Apply the watch's events until it ends."""
        if self._failure is not None:
            await self._verify()
            self._failure = None
        watch = self.client.watch(self.prefix, prefix=True, revision=self._ranges.revision + 1)
        with self._guard:
            self._watch = watch.follows_read(self._verify, self._note_interruption)
            closed = self._closed
        if closed:
            await watch.aclose()
        async with aclosing(watch):
            while events := await watch.receive():
                with self._guard:
                    self._notify_readers(self._ranges.apply(events))
                self._changed.notify()

    async def _verify(self) -> None:
        """Raise OutOfRange unless the cluster's history contains the state of this copy.

        A restored cluster may have reached our revision again through other writes. Comparing the
        key count and the newest keys detects that without transferring the range.
        """
        kvs = self._ranges.kvs
        newest = max((kv.mod_revision for kv in kvs.values()), default=0)
        found = await self.client.range(
            self.prefix, prefix=True, revision=self._ranges.revision, min_mod_revision=newest
        )
        expected = {kv for kv in kvs.values() if kv.mod_revision == newest}
        if found.count != len(kvs) or set(found.kvs) != expected:
            raise compacted()
        self._note_resumption()

    async def _reload(self) -> None:
        """Load the range again, retrying until the cluster answers."""
        while not self._closed:
            try:
                await self._load()
            except Unavailable, DeadlineExceeded:
                await sleep(RETRY_S)
            else:
                return

    async def _load(self) -> None:
        """Load the whole range page by page, at a single revision."""
        while True:
            request = range_request(self.prefix, prefix=True)
            try:
                found = pages(self.client.session, request, PAGE_KEYS)
                kvs = [kv async for page in found for kv in page]
            except OutOfRange:
                continue  # the revision became unavailable between two pages
            break
        with self._guard:
            self._notify_readers(self._ranges.load(kvs, request.revision))
            self._life = self.client.session.life
            self._failure = None
        self._note_resumption()
        self._changed.notify()

    def _notify_readers(self, changes: list[Change]) -> None:
        if self._earlier is not None:
            self._earlier.add(changes)
        for reader in self._readers:
            reader.unseen.add(changes)


class AsyncChanges:
    """An iterator of a mirror's changes. It ends when the mirror is closed.

    Unread changes of the same key are merged, so a slow reader builds up no backlog.
    """

    def __init__(self, mirror: AsyncMirror) -> None:
        self._mirror = mirror
        self._taken: list[Change] = []
        self.unseen = Unseen()

    def __aiter__(self) -> AsyncChanges:
        return self

    async def __anext__(self) -> Change:
        if not self._taken:
            try:
                self._taken = await self.receive()
            except RecipeError:
                raise StopAsyncIteration from None
            self._taken.reverse()
        return self._taken.pop()

    async def receive(self, timeout_s: Seconds | None = None) -> list[Change]:
        """Wait for unread changes and return all of them.

        Raises TimeoutError, or RecipeError if the mirror is closed.
        """
        mirror = self._mirror
        return await mirror.wait_for(lambda _: self.unseen.take(), timeout_s, "a change")
