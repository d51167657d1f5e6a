"""The interface through which every part of the server logs."""

from __future__ import annotations

from typing import Protocol


class Logger(Protocol):
    """Writes a line for operators: `logger(level, message, **fields)`."""

    def __call__(self, level: str, message: str, /, **fields: object) -> None: ...


def no_log(level: str, message: str, /, **fields: object) -> None:
    """A `Logger` that writes nothing."""
