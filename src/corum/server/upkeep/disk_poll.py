"""Learns how much the disks of a majority can take, and tells `Space` and `DeletionBudget`.

Every member measures its own disk and asks the voters, so it does not matter which one leads,
or which one a client writes to. Go etcd and earlier releases do not know the question, and count as
having space. Learners do not count, nor does a voter that has stopped answering the leader.
"""

from __future__ import annotations

from collections import defaultdict
from contextlib import suppress
from functools import partial
from typing import Final

from corum.common.values import KIB, NS_PER_S
from corum.server.core.context import NodeContext
from corum.server.core.deletion_budget import DeletionBudget
from corum.server.core.ports import DiskReading
from corum.server.core.space import UNLIMITED, Alarms, Space
from corum.server.core.tasks import Task
from corum.server.upkeep.defragmentation import Defragmentation
from corum.server.upkeep.disk_reserve import DiskReserve
from corum.server.upkeep.disk_space import DiskSpace

SPARE_PATH: Final = "/corum/spare"
FULL: Final = -UNLIMITED
"""The report of a member whose last write has found no space."""
INTERVAL_NS: Final = NS_PER_S
SILENCE_NS: Final = 5 * NS_PER_S
"""A member that does not answer counts this long as it last reported, for it may be restarting."""
SPARE_PARTS: Final = 32
STEP_BYTES_MIN: Final = 4 * KIB
"""A round also begins when that fraction of the spare space is written, but at least this much.

A small key takes over ten times as much of the spare space as of the log.
"""
_HTTP_OK: Final = 200
_HTTP_NOT_FOUND: Final = 404


class _Report:
    """What is known of one member's disk."""

    def __init__(self) -> None:
        self.spare_bytes = UNLIMITED
        self.written_bytes = 0
        """The writes that `spare_bytes` includes, by the counter of `Space`."""
        self.dead_keys = 0
        """The deletions that it includes."""
        self.is_awaited = False
        self.knows_question = True
        self.expires_ns = UNLIMITED
        """Set by the first question that gets no answer."""


class DiskPoll:
    """Has at most one question to each disk under way."""

    def __init__(
        self,
        context: NodeContext,
        alarms: Alarms,
        space: Space,
        deletions: DeletionBudget,
        reserve: DiskReserve,
        disk: DiskSpace,
        defragmentation: Defragmentation,
    ) -> None:
        self._state = context.state
        self._ports = context.ports
        self._config = context.config
        self._local = context.members.local
        self._alarms = alarms
        self._space = space
        self._deletions = deletions
        self._reserve = reserve
        self._disk = disk
        self._defragmentation = defragmentation
        self._reports: defaultdict[int, _Report] = defaultdict(_Report)
        self._next_ns = self._next_bytes = self._round_bytes = 0
        self.task = Task(self._step, follows_entries=True)

    def own_report(self) -> int:
        """Return the answer for `SPARE_PATH`."""
        if self._disk.is_full:
            return FULL
        return self._reserve.spare_bytes() if self._space.quota_bytes else UNLIMITED

    def is_full(self, member: int) -> bool:
        return self._reports[member].spare_bytes == FULL

    @property
    def decides(self) -> bool:
        """Whether this member leads, or acts for a leader that knows nothing of disks."""
        return self._state.is_leader or not self._reports[self._state.leader].knows_question

    def _step(self, now_ns: int) -> None:
        written = self._space.written_bytes()
        if now_ns < self._next_ns and written < self._next_bytes:
            return
        # The writes since the last round may not have reached a backend yet.
        included, self._round_bytes = self._round_bytes, written
        self._next_ns, self._next_bytes = now_ns + INTERVAL_NS, UNLIMITED
        voters = self._state.conf_state.voters
        asked: list[int] = [self._local]
        if self._config.measure_disk is not None or self._disk.is_full or self._alarms.no_space:
            asked += [member for member in voters if member != self._local]
        self._reports = defaultdict(_Report, {member: self._reports[member] for member in asked})
        for member in asked:
            report = self._reports[member]
            if not report.is_awaited:
                report.is_awaited = True
                self._ask(member, report, included)

    def _ask(self, member: int, report: _Report, included: int) -> None:
        measure, peers = self._config.measure_disk, self._ports.peers
        if member != self._local:
            done = partial(self._answered, report, included)
            peers.post(member, SPARE_PATH, [], b"", self._config.election_ms, done, verb="GET")
        elif measure is None or self._defragmentation.has_copy:  # that space comes back
            self._record(report, included, self.own_report())
        else:
            self._ports.jobs.start(measure, partial(self._measured, report, included))

    def _measured(self, report: _Report, included: int, result: object) -> None:
        if not self._defragmentation.has_copy:
            self._reserve.update(result if isinstance(result, DiskReading) else None)
        self._record(report, included, self.own_report())

    def _answered(self, report: _Report, included: int, status: int, body: bytes) -> None:
        if status:
            report.expires_ns, report.knows_question = UNLIMITED, status != _HTTP_NOT_FOUND
        else:
            report.expires_ns = min(report.expires_ns, self._state.now_ns + SILENCE_NS)
        spare = UNLIMITED if status == _HTTP_NOT_FOUND else report.spare_bytes
        if status == _HTTP_OK:
            with suppress(ValueError):
                spare = int(body)
        self._record(report, included, spare)

    def _record(self, report: _Report, included: int, spare_bytes: int) -> None:
        report.spare_bytes, report.written_bytes, report.is_awaited = spare_bytes, included, False
        report.dead_keys = self._deletions.dead_keys
        space, voters = self._space, self._state.conf_state.voters
        reports = [self._reports[member] for member in voters] or [_Report()]
        reports.sort(key=lambda each: each.written_bytes + each.spare_bytes, reverse=True)
        last = len(reports) // 2
        present = [each for each in reports if self._state.now_ns < each.expires_ns]
        if len(present) <= last:  # this member is cut off, or nothing can be written anyway
            present = reports
        is_full = present[last].spare_bytes == FULL
        # Without any space, deletions stay in memory, and there is no compaction to protect.
        headroom = (
            UNLIMITED if is_full else present[last].spare_bytes + self._reserve.deletion_bytes()
        )
        self._deletions.update(headroom, present[last].dead_keys)
        step_bytes = max(present[last].spare_bytes // SPARE_PARTS, STEP_BYTES_MIN)
        self._next_bytes = self._round_bytes + step_bytes
        if self._local not in voters:
            return
        # A member that a follower cannot reach may still take the leader's entries.
        last_of_majority = present[last] if self.decides else reports[last]
        space.written_bytes_max = last_of_majority.written_bytes + last_of_majority.spare_bytes
        self._disk.majority_reported(is_full=is_full)
        if last_of_majority.spare_bytes < 0 and self._state.leader:
            space.check_disks(0)  # other members may admit writes without checking the disks
