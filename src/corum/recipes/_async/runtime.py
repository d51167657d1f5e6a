"""Helpers of the asynchronous recipes: waking waiters, and work that must not be interrupted."""

from __future__ import annotations

import asyncio
from asyncio import sleep
from contextlib import nullcontext
from typing import TYPE_CHECKING, ParamSpec, TypeVar

from corum.client._async.runtime import Background

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

P = ParamSpec("P")
T = TypeVar("T")

__all__ = ["Background", "Guard", "Notifier", "caller_id", "shielded", "sleep"]

Guard = nullcontext  # what a lock is for threads: between two awaits one task is alone


def caller_id() -> int:
    """The running task, as long as it runs."""
    return id(asyncio.current_task())


class Notifier:
    """Wakes all tasks that wait for a change.

    Read `version` before checking the state and pass it to `wait`: no change is missed.
    """

    def __init__(self) -> None:
        self.version = 0
        self._waiters: set[asyncio.Future[None]] = set()

    def notify(self) -> None:
        self.version += 1
        for waiter in self._waiters:
            if not waiter.done():
                waiter.set_result(None)

    async def wait(self, seen: int, timeout_s: float | None = None) -> None:
        """Wait until `version` exceeds `seen`. Raises TimeoutError."""
        while self.version <= seen:
            waiter = asyncio.get_running_loop().create_future()
            self._waiters.add(waiter)
            try:
                await asyncio.wait_for(waiter, timeout_s)
            finally:
                self._waiters.discard(waiter)


async def shielded(work: Callable[P, Awaitable[T]], *args: P.args, **kwargs: P.kwargs) -> T:
    """The result of `work`. A cancellation is passed on when the work has ended, so the caller
    knows what must be undone."""
    task = asyncio.ensure_future(work(*args, **kwargs))
    cancelled: asyncio.CancelledError | None = None
    while not task.done():
        try:
            await asyncio.wait((task,))
        except asyncio.CancelledError as error:
            cancelled = error
    if cancelled is not None:
        if not task.cancelled():
            task.exception()  # seen; the cancellation is what is told
        raise cancelled
    return task.result()
