"""Tasks for a group of workers. Each is done even if a worker dies, and has a result."""

from __future__ import annotations

from contextlib import aclosing
from functools import partial
from time import time_ns
from typing import TYPE_CHECKING

from corum.client._async.runtime import graced
from corum.client.deadline import Deadline, shown
from corum.client.errors import Compacted
from corum.client.requests import (
    create_revision,
    delete,
    get,
    put,
    to_bytes,
    value,
    version,
)
from corum.client.results import RangeResult
from corum.common.values import Seconds
from corum.recipes._async.waiting import wait_change
from corum.recipes.errors import NotHeld

if TYPE_CHECKING:
    from corum.client._async.client import AsyncClient
    from corum.client.requests import Bytes, Condition
    from corum.client.results import Event, KeyValue
    from corum.recipes._async.session import AsyncSession

AHEAD_KEYS = 100  # unclaimed tasks fetched per read


class AsyncTasks:
    """Tasks under a name: `<name>/todo/<id>`, `<name>/claims/<id>`, `<name>/done/<id>`.

    Guarantees: a task is stored until it has a result. One live worker processes it at a time. If
    that worker's session ends, another worker gets the task (at-least-once delivery), so the work
    should be idempotent. It has exactly one result: a worker that has lost its claim cannot
    `finish`. Tasks are begun in the order of their submission. The result stays until `forget`.
    """

    def __init__(self, client: AsyncClient, name: Bytes) -> None:
        self.client = client
        self._todo = to_bytes(name) + b"/todo/"
        self._claims = to_bytes(name) + b"/claims/"
        self._done = to_bytes(name) + b"/done/"
        self._all = to_bytes(name) + b"/"

    async def submit(self, content: Bytes, task_id: str) -> bool:
        """Submit a task. Returns False if a task with this id exists.

        The caller chooses the id, so it is safe to submit again after a lost response.
        """
        ident = task_id.encode()
        absent = [version(self._todo + ident) == 0, version(self._done + ident) == 0]
        make = put(self._todo + ident, content)
        return (await self.client.txn(absent, [make])).succeeded

    async def wait(self, task_id: str, timeout_s: Seconds | None = None) -> bytes:
        """Wait for a task to finish and return its result. Raises TimeoutError."""
        deadline = Deadline(timeout_s, f"the result of task {task_id}")
        key = self._done + task_id.encode()
        while True:
            found = await self.client.range(key, timeout_s=deadline.call_s(self.client))
            if found.kvs:
                return found.kvs[0].value
            events = await wait_change(
                self.client, key, found.header.revision, deadline, deletes=False
            )
            if events:
                return events[0].value

    async def forget(self, task_id: str) -> None:
        """Delete a result; the id may then be used again."""
        await self.client.delete(self._done + task_id.encode())

    async def take(self, session: AsyncSession, timeout_s: Seconds | None = None) -> AsyncTask:
        """Claim the oldest unclaimed task, waiting until there is one. Raises TimeoutError.

        Use the task as a context manager: leaving the block without `finish` releases the claim.
        """
        deadline = Deadline(timeout_s, f"a task of {shown(self._all)}")
        while True:
            session.check()
            task, revision = await self._try_take(session, deadline)
            if task is not None:
                return task
            watch = await session.watch(self._all, prefix=True, revision=revision + 1)
            async with aclosing(watch.follows_read()):
                try:
                    while not any(map(self._may_free, await session.events_of(watch, deadline))):
                        pass
                except Compacted:
                    continue

    def _may_free(self, event: Event) -> bool:
        """Whether a task may have become available: it is new, or its claim has ended."""
        return event.key.startswith(self._claims if event.deleted else self._todo)

    async def size(self) -> tuple[int, int]:
        """Return the number of unfinished tasks, and how many of them are claimed."""
        todo = await self.client.range(self._todo, prefix=True, count_only=True)
        claimed = await self.client.range(self._claims, prefix=True, count_only=True)
        return todo.count, claimed.count

    async def _try_take(
        self, session: AsyncSession, deadline: Deadline
    ) -> tuple[AsyncTask | None, int]:
        """Return a claimed task, or None and the revision to watch from."""
        while True:
            call_s = deadline.call_s(self.client)
            claims = await self.client.range(
                self._claims, prefix=True, keys_only=True, timeout_s=call_s
            )
            revision = claims.header.revision
            claimed = {kv.key.removeprefix(self._claims) for kv in claims}
            todo = await self.client.range(
                self._todo,
                prefix=True,
                order="ascend",
                sort_by="create",
                limit=len(claimed) + AHEAD_KEYS,
                timeout_s=call_s,
            )
            free = [kv for kv in todo if kv.key.removeprefix(self._todo) not in claimed]
            if not free:
                return None, revision
            for kv in free:
                task = AsyncTask(self, session, kv)
                if await task.claim():
                    return task, 0


class AsyncTask:
    """A claimed task. Process its `content`, then call `finish` with the result."""

    def __init__(self, tasks: AsyncTasks, session: AsyncSession, kv: KeyValue) -> None:
        self.session = session
        self.content = kv.value
        self.ident = kv.key.removeprefix(tasks._todo)
        self._created = kv.create_revision
        self._tenure = session.tenure
        self._is_wanted = False
        self._claimed = 0
        self._mark = b"%x/%d" % (session.lease_id, time_ns())
        self._todo = kv.key
        self._claim = tasks._claims + self.ident
        self._done = tasks._done + self.ident

    @property
    def task_id(self) -> str:
        return self.ident.decode()

    @property
    def fence(self) -> int:
        """The fencing token, which increases each time a worker claims the task; see `locks`."""
        return self._claimed

    def condition(self) -> Condition:
        """Return a transaction condition that holds while this worker has the claim."""
        return create_revision(self._claim) == self._claimed

    async def __aenter__(self) -> AsyncTask:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.give_back()

    async def finish(self, result: Bytes = b"") -> None:
        """Finish the task and deliver its result. Raises NotHeld if the claim was lost."""
        client = self.session.client
        change = [delete(self._todo), delete(self._claim), put(self._done, result)]
        if not self._claimed or not await client.txn([self.condition()], change):
            raise NotHeld("another worker has the task")
        self._is_wanted, self._claimed = False, 0

    async def give_back(self) -> None:
        """Release the claim. Does nothing if the task is finished or the claim is lost."""
        if self._claimed:
            self._is_wanted, self._claimed = False, 0
            await self._tenure.undo(self._claim, self._repair)

    async def claim(self) -> bool:
        """Claim the task. Returns False if another worker has claimed or finished it."""
        self._is_wanted = True
        try:
            self._is_wanted = await graced(self._put_claim)
        except BaseException:
            self._is_wanted, self._claimed = False, 0
            await self._tenure.undo(self._claim, self._repair, is_hurried=True)
            raise
        return self._is_wanted

    async def _put_claim(self) -> bool:
        free = [version(self._claim) == 0, create_revision(self._todo) == self._created]
        make = put(self._claim, self._mark, lease=self._tenure.lease)
        # It is safe to retry: a repeat recognizes this worker's own claim.
        claim = partial(self.session.client.txn, free, [make], [get(self._claim)])
        done = await self._tenure.write(self._claim, self._repair, claim, Deadline(None))
        if done.succeeded:
            self._claimed = done.header.revision
            return True
        found = done.results[0]
        assert isinstance(found, RangeResult), "a range answers a range"
        if found.kvs and found.kvs[0].value == self._mark:
            self._claimed = found.kvs[0].create_revision
        return bool(self._claimed)

    async def _repair(self, timeout_s: float | None) -> None:
        if not self._is_wanted:
            ours = value(self._claim) == self._mark
            await self.session.client.txn([ours], [delete(self._claim)], timeout_s=timeout_s)
