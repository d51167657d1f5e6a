"""A deadline, with a description of what is being waited for."""

from __future__ import annotations

from time import monotonic_ns

NS_PER_S = 1_000_000_000


class Deadline:
    """A deadline `timeout_s` seconds from its creation. With None, it never expires.

    As a context manager, it adds `what` to the message of a TimeoutError raised inside.
    """

    __slots__ = ("_end_ns", "_timeout_s", "_what")

    def __init__(self, timeout_s: float | None, what: str) -> None:
        self._timeout_s = timeout_s
        self._what = what
        self._end_ns = None if timeout_s is None else monotonic_ns() + int(timeout_s * NS_PER_S)

    def left_s(self) -> float | None:
        """Return the seconds left (0 once expired), or None if there is no timeout."""
        if self._end_ns is None:
            return None
        return max(self._end_ns - monotonic_ns(), 0) / NS_PER_S

    def passed(self) -> TimeoutError:
        """Return the error to raise when the time is up."""
        return TimeoutError(f"waited {self._timeout_s:g} s for {self._what}")

    def __enter__(self) -> Deadline:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind is TimeoutError:  # DeadlineExceeded keeps its own message
            raise self.passed() from None


def shown(key: bytes) -> str:
    """Format a key or prefix for messages."""
    return key.decode(errors="backslashreplace").rstrip("/")
