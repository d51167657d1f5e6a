"""The primitives of the synchronous recipes: waking waiters, and uninterrupted work."""

from __future__ import annotations

import threading
from threading import Condition
from time import monotonic
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar, cast

from corum.client._sync.runtime import Background, Guard, sleep

if TYPE_CHECKING:
    from collections.abc import Callable

P = ParamSpec("P")
T = TypeVar("T")

__all__ = ["Background", "Guard", "Notifier", "caller_id", "shielded", "sleep"]


def caller_id() -> int:
    """Return the id of the current thread or greenlet."""
    return threading.get_ident()


class Notifier:
    """Wakes all threads that wait for a change.

    Read `version` before checking the state and pass it to `wait`: no change is missed.
    """

    def __init__(self) -> None:
        self.version = 0
        self._condition = Condition(cast("Any", Guard()))

    def notify(self) -> None:
        with self._condition:
            self.version += 1
            self._condition.notify_all()

    def wait(self, seen: int, timeout_s: float | None = None) -> None:
        """Wait until `version` exceeds `seen`. Raises TimeoutError."""
        end = None if timeout_s is None else monotonic() + timeout_s
        with self._condition:
            while self.version <= seen:
                left = None if end is None else end - monotonic()
                if left is not None and left <= 0:
                    raise TimeoutError
                self._condition.wait(left)


def shielded(work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Return the result of `work`; threads cannot be cancelled."""
    return work(*args, **kwargs)
