"""The progress callback of long-running operations."""

from collections.abc import Callable
from typing import TypeAlias

Progress: TypeAlias = Callable[[str, int, int], None]
"""Called with the name of the current step, the amount done and the total."""


def no_progress(step: str, done: int, total: int) -> None:
    pass
