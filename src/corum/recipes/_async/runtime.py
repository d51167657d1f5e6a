"""Helpers of the asynchronous recipes: waking waiters, and work that must not be interrupted."""

from __future__ import annotations

import asyncio
import sys
from asyncio import sleep
from contextlib import nullcontext
from typing import TYPE_CHECKING, ParamSpec, TypeVar

from corum.client._async.runtime import Background, Waiters

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

P = ParamSpec("P")
T = TypeVar("T")

__all__ = ["Background", "Guard", "Notifier", "caller_id", "shielded", "sleep"]

Guard = nullcontext  # no lock is needed: tasks switch only at an await


def caller_id() -> int:
    """Return an id for the current task. It may be reused after the task ends."""
    return id(asyncio.current_task())


class Notifier:
    """Wakes all tasks that wait for a change.

    Read `version` before checking the state and pass it to `wait`: no change is missed.
    """

    def __init__(self) -> None:
        self.version = 0
        self._waiters = Waiters()

    def notify(self) -> None:
        self.version += 1
        self._waiters.wake()

    async def wait(self, seen: int, timeout_s: float | None = None) -> None:
        """Wait until `version` exceeds `seen`. Raises TimeoutError."""
        await self._waiters.wait_until(lambda: self.version > seen, timeout_s)


async def shielded(work: Callable[P, Awaitable[T]], *args: P.args, **kwargs: P.kwargs) -> T:
    """Run `work` to completion and return its result.

    A cancellation is deferred until the work has ended, so the caller knows what to undo.
    """
    task = asyncio.ensure_future(work(*args, **kwargs))
    cancelled: asyncio.CancelledError | None = None
    while not task.done():
        try:
            await asyncio.wait((task,))
        except asyncio.CancelledError as error:
            cancelled = error
    handled, current = sys.exception(), asyncio.current_task()
    is_failed = not task.cancelled() and task.exception() is not None
    if (
        is_failed
        and isinstance(handled, asyncio.CancelledError)
        and current
        and current.cancelling()
    ):
        raise handled  # a clean-up that fails must not replace the cancellation that caused it
    if cancelled is not None:
        raise cancelled
    return task.result()
