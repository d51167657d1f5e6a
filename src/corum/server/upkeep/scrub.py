"""Reads the database and the log from the disk once per `--scrub-interval`, and checks their sums.

This finds damage in data that nobody reads, and damage that the kernel's cache hides. Each step is
short and reads the newest commit, so a scrub never keeps the file from reusing its free pages.
The log follows, one segment per step.

A running member never reads its log, and cannot start from a damaged one. So such damage ends it
only while the others have a quorum, from which it can be repaired.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Any, Final

from corum.backend.backend import SCRUB_START, BackendCorrupt, ScrubPlace
from corum.common.values import KIB, NS_PER_S
from corum.server.core.context import NodeContext
from corum.wal import WalError

STEP_BYTES: Final = 256 * KIB
PAUSE_STEPS: Final = 9
"""A pause takes this many times as long as the step before it, to leave the disk to the log."""
FIRST_NS: Final = 600 * NS_PER_S
"""Time from the start to the first scrub, so that a member that restarts daily scrubs too."""
NO_QUORUM: Final = (
    "this member keeps serving, since the cluster has no quorum without it, but it may not start "
    "again: bring the other members back, or save a snapshot now (etcdctl snapshot save) and "
    "restore it"
)


class Scrub:
    """Runs at most one step per tick, in a worker."""

    def __init__(self, context: NodeContext) -> None:
        config, ports = context.config, context.ports
        self._backend = context.backend
        self._members = context.members
        self._interval_ns = interval_ns = config.scrub_ns
        self._check_log = config.check_log
        self._segments: Iterator[int] | None = None
        """The rest of the log's check, once the database is done."""
        self._ports = ports
        self._metrics = metrics = ports.metrics.scrubs
        self._place: ScrubPlace = SCRUB_START
        self._began_ns = 0
        self._next_ns = ports.clock_ns() + min(interval_ns, FIRST_NS) if interval_ns > 0 else None
        """When the next step is due; None while one runs, or if none ever will."""
        metrics.interval_seconds.set(max(interval_ns, 0) / NS_PER_S)

    def tick(self, now_ns: int) -> None:
        if self._next_ns is None or now_ns < self._next_ns:
            return
        self._next_ns = None
        if self._place == SCRUB_START and self._segments is None:
            self._began_ns = now_ns
        if self._segments is None:
            run = self._backend.scrub(self._place, STEP_BYTES)
        else:
            run = partial(next, self._segments, None)
        if run is not None:
            self._ports.jobs.start(run, lambda result: self._stepped(result, now_ns))

    def _stepped(self, result: Any, started_ns: int) -> None:
        now_ns = self._ports.clock_ns()
        what = "the database" if self._segments is None else "the log"
        is_log_damage = isinstance(result, WalError)
        if isinstance(result, BackendCorrupt) or (is_log_damage and self._others_have_quorum()):
            self._ports.fatal(f"failed to scrub {what}", result)
        elif isinstance(result, BaseException):
            level, more = ("error", {"remedy": NO_QUORUM}) if is_log_damage else ("warn", {})
            self._ports.logger(level, f"failed to scrub {what}", error=str(result), **more)
            self._segments, self._next_ns = None, now_ns + min(self._interval_ns, FIRST_NS)
        elif result is None:
            self._finish(now_ns)
        else:
            place, size_bytes = result if self._segments is None else (self._place, result)
            self._metrics.read_bytes_total.value += size_bytes
            if place is None:
                self._segments = self._check_log()
            else:
                self._place = place
            # On a slow disk the pauses shrink, so that together they take half of the interval.
            longest_ns = self._interval_ns * STEP_BYTES // (2 * self._backend.size)
            self._next_ns = now_ns + min(PAUSE_STEPS * (now_ns - started_ns), longest_ns)

    def _others_have_quorum(self) -> bool:
        voters, local, peers = self._members.voters, self._members.local, self._ports.peers
        others = sum(one.id != local and peers.active_since(one.id) > 0 for one in voters)
        return others > len(voters) // 2

    def _finish(self, now_ns: int) -> None:
        took_s = (now_ns - self._began_ns) / NS_PER_S
        self._metrics.last_duration_seconds.set(took_s)
        self._metrics.last_success_timestamp_seconds.set(self._ports.unix_time_ns() / NS_PER_S)
        self._ports.logger("info", "scrubbed the database", took=f"{took_s:.1f}s")
        self._place, self._segments = SCRUB_START, None
        self._next_ns = self._began_ns + self._interval_ns
