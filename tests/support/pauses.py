"""Virtual time for the pauses of the client's background work, so that a test can add them up.

Calls take no virtual time. A pause that ends within the allowed time is skipped, and a longer one
lasts until more time is allowed. Each thread has a time of its own, so a slow machine changes no
result.
"""

import importlib
import threading
from collections.abc import Callable
from typing import Any

import pytest

from corum.client._sync.runtime import Background, Notifier
from support.waiting import until

MODULES = (
    "corum.client._sync.tenure",
    "corum.recipes._sync.presence",
    "corum.recipes._sync.standing",
)


class Pauses:
    def __init__(self) -> None:
        self._now_s = self._end_s = 0.0
        self._thread = threading.local()
        self._waiting: dict[threading.Event, float] = {}  # with the end of each pause
        self._sweeps: set[object] = set()

    def allow(self, seconds: float, *, after_s: float = 0) -> None:
        """Let `after_s` pass at once, and then let the background pause for `seconds` in all."""
        self._now_s = self._end_s + after_s
        self._end_s = self._now_s + seconds
        self._wake()

    def wait_idle(self) -> None:
        """Wait until the sessions have used up the allowed time to look for leftover keys."""
        until(
            lambda: (
                sum(due_s > self._end_s for due_s in self._waiting.copy().values())
                >= len(self._sweeps)
            )
        )

    def install(self, patch: pytest.MonkeyPatch) -> None:
        pauses = self

        class Marked(Background):
            def __init__(self, run: Callable[[], None]) -> None:
                began_s = pauses._now_s
                if getattr(run, "__name__", "") == "_sweep":
                    pauses._sweeps.add(self)

                def marked() -> None:
                    pauses._thread.time_s = began_s
                    try:
                        run()
                    finally:
                        pauses._sweeps.discard(self)

                super().__init__(marked)

        class Paused(Notifier):
            def notify(self) -> None:
                super().notify()
                pauses._wake()

            def wait(self, seen: int, timeout_s: float | None = None) -> None:
                if timeout_s is None or not hasattr(pauses._thread, "time_s"):
                    super().wait(seen, timeout_s)
                elif pauses._pause(timeout_s, lambda: self.version > seen):
                    raise TimeoutError

        stand_ins: dict[str, Any] = {
            "Background": Marked,
            "Notifier": Paused,
            "monotonic": self._time_s,
            "sleep": lambda seconds: self._pause(seconds, lambda: False),
        }
        for module in map(importlib.import_module, MODULES):
            for name in stand_ins.keys() & vars(module).keys():
                patch.setattr(module, name, stand_ins[name])

    def _time_s(self) -> float:
        return max(getattr(self._thread, "time_s", 0), self._now_s)

    def _wake(self) -> None:
        for event in self._waiting.copy():
            event.set()

    def _pause(self, seconds: float, is_notified: Callable[[], bool]) -> bool:
        """Return True when the time is up, or False after a notification."""
        if not hasattr(self._thread, "time_s"):
            return True  # the test's own thread
        due_s, event = self._time_s() + seconds, threading.Event()
        self._waiting[event] = due_s
        try:
            while not is_notified():
                if due_s <= self._end_s:
                    self._thread.time_s = due_s
                    return True
                event.wait()
                event.clear()
            return False
        finally:
            del self._waiting[event]
