"""Long work tells whoever waits for it how far it is.

Checks, copies and conversions of a database take time in proportion to its size, so no fixed time
limit suits them. They call `report` instead, and a caller that has a limit restarts it each time.
The listener belongs to the thread, so the functions in between need no parameter for it.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final

Listener = Callable[[str, int, int], None]
"""Takes the step's name, the work done, and all its work in the same unit (0 if unknown)."""

_LISTENERS: Final[ContextVar[tuple[Listener, ...]]] = ContextVar("progress", default=())


def report(step: str, done: int, total: int = 0) -> None:
    """Tell this thread's listeners that a step has advanced. Call it several times a second."""
    for listener in _LISTENERS.get():
        listener(step, done, total)


@contextmanager
def reported_to(listener: Listener) -> Generator[None]:
    """Add a listener for the work that this thread does in the block."""
    token = _LISTENERS.set((*_LISTENERS.get(), listener))
    try:
        yield
    finally:
        _LISTENERS.reset(token)
