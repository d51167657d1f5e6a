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

__all__ = ["Background", "Bell", "Guard", "me", "sleep", "to_the_end"]


def me() -> int:
    """The running thread, or greenlet."""
    return threading.get_ident()


class Bell:
    """Wakes all threads that wait for a change.

    Read `rings` before looking at the thing and give it to `wait`: no ring between is missed.
    """

    def __init__(self) -> None:
        self.rings = 0
        self._condition = Condition(cast("Any", Guard()))

    def ring(self) -> None:
        with self._condition:
            self.rings += 1
            self._condition.notify_all()

    def wait(self, seen: int, timeout_s: float | None = None) -> None:
        """Until it has rung more than `seen` times. Raises TimeoutError."""
        end = None if timeout_s is None else monotonic() + timeout_s
        with self._condition:
            while self.rings <= seen:
                left = None if end is None else end - monotonic()
                if left is not None and left <= 0:
                    raise TimeoutError
                self._condition.wait(left)


def to_the_end(work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Return the result of `work`; threads cannot be cancelled."""
    return work(*args, **kwargs)
