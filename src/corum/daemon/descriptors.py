"""File descriptors: how many a member may have, how many of them its clients, and a warning.

Every connection takes one, and so do log segments, snapshots and connections to other members:
without any left, a member could not write its log on. So clients get all but `RESERVED`, as in
etcd, and a further client waits until another one leaves.
"""

from __future__ import annotations

import resource
from typing import Final

from corum._transport import Transport
from corum.system import open_fds
from corum.telemetry.logger import Logger
from corum.telemetry.process_metrics import fd_limit
from corum.values import NS_PER_S

RESERVED: Final = 150
"""Descriptors that clients do not get (etcd: as many)."""
LOOK_NS: Final = 5 * NS_PER_S


class TooFew(OSError):
    """The limit leaves nothing for clients."""

    TEXT: Final = "file descriptor limit of etcd process is too low; please set higher"

    def __init__(self, limit: int) -> None:
        super().__init__(self.TEXT)
        self.limit = limit


def raise_limit() -> None:
    """Try to raise the limit of open files to the hard limit, as Go does at a start."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft != hard:
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
        except (OSError, ValueError):  # on macOS, "unlimited" is more than a process may set
            return


def connections_max() -> int:
    """How many clients may be connected at once; raises TooFew."""
    limit = fd_limit()
    if limit == resource.RLIM_INFINITY:
        return 0
    if limit <= RESERVED:
        raise TooFew(limit)
    return limit - RESERVED


class Watch:
    """Says when descriptors become few, and when a connection could not be taken."""

    def __init__(self, transport: Transport, logger: Logger) -> None:
        self._transport = transport
        self._logger = logger
        self._errors = self._waits = 0
        self.due_ns = 0

    def look(self, now_ns: int) -> None:
        """Every 5 s, by the loop."""
        self.due_ns = now_ns + LOOK_NS
        used, limit = open_fds(), fd_limit()
        if limit > 0 and used >= limit // 5 * 4:
            fields: dict[str, object] = {"used": used, "limit": limit}
            self._logger("warn", "80% of file descriptors are used", **fields)
        found = self._transport.stats()
        if found["accept_errors"] > self._errors:
            failed = found["accept_errors"] - self._errors
            self._logger(
                "warn", "failed to accept connections", failed=failed, used=used, limit=limit
            )
        if found["accept_waits"] > self._waits:
            self._logger("warn", "all connections for clients are taken; others wait", limit=limit)
        self._errors, self._waits = found["accept_errors"], found["accept_waits"]
