"""`--restore-from`: a recovery from the backup, with refusals in place of the question.

Each member checks its own data against the backup, and agrees. The first by name then rebuilds the
cluster with all of them as voters. So the others need no login: Raft sends them the data.
"""

from __future__ import annotations

import json
import time
from collections.abc import Generator
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from typing import Final

from corum.apps.backup import points
from corum.apps.backup.errors import BackupError, StoreUnavailable
from corum.apps.backup.times import format_time, is_relative
from corum.apps.threads import in_thread
from corum.common.retry import Blocked
from corum.datadir import markers
from corum.membership.bootstrap import BootstrapError, FirstList
from corum.membership.copies import Copy
from corum.repair.choice import choose, excess
from corum.repair.facts import Disk, Facts, Flags, Request
from corum.repair.local_data import LocalData
from corum.repair.machine import Machine
from corum.repair.network import Network
from corum.repair.recovery import carry_out
from corum.repair.sources import Backups, Unusable
from corum.repair.survey import BACKUP
from corum.telemetry.logger import Logger

COMPARE_S: Final = 5.0
"""How long a member with good data delays its start to compare that with the backup."""


class Restoring:
    """Methods raise Blocked, BootstrapError, OSError."""

    def __init__(self, flags: Flags, request: Request, data: LocalData, logger: Logger) -> None:
        self._flags, self._request, self._data, self._logger = flags, request, data, logger
        self._backups = Backups(request.store, request.key_file, request.time_ns)
        self._earlier = int(markers.repairs(data.dir)["restore"].detail or "0", 16)
        if old := markers.OLD_RESTORING.read(data.dir):
            flags.agreement(flags.cluster_id(json.loads(old)["token"])).write(data.dir)

    def _has_agreed(self, cluster: int) -> bool:
        return bool(self._data.read(self._flags.agreement(cluster)))

    def decline(self, disk: Disk | None) -> None:
        """Log why nothing is restored: the disk has good data, or else a cluster has a quorum."""
        reason, remedy = "a cluster has a quorum", "remove the options of the restore"
        if disk and self._has_agreed(disk.cluster):
            return
        if disk and disk.cluster == self._earlier:
            reason = "this member has been restored, and has good data"
        elif disk:
            reason = "this member has data that may be newer than the backup"
            with suppress(BackupError, OSError):  # which includes the timeout
                end = in_thread(self._backups.end).result(COMPARE_S)
                reason = _newer(disk.copy, end) or (
                    f"this member has data up to revision {disk.copy.reach}, the backup {end.reach}"
                )
            remedy += (
                ". If the quorum is lost, run `corum recover`. To give this data up, restart all "
                f"members with --discard-cluster={disk.cluster:x}"
            )
        self._logger("warn", "not restoring the backup", reason=reason, remedy=remedy)

    def check(self, own: Copy) -> str:
        """Refuse what a forgotten flag would do unasked. Return the terms of the agreement."""
        request, earlier = self._request, self._earlier
        with _translated():
            spans = points.spans(self._backups.open())
            if (replaced := points.replacement(spans)) and request.time_ns is None:
                raise BackupError(f"{replaced}. Choose: {points.choice_of_times(spans)}")
            point, end = self._backups.sources()[0].copy, self._backups.end()
        if self._has_agreed(earlier):  # release 0.5.0 has left files that never ran
            earlier, own = 0, Copy(own.name, own.state)
        newer = _newer(own, end)
        is_stale = is_relative(request.time) and end.revision > points.BUMP
        for applies, cluster, reason in (
            (point.cluster != end.cluster, end.cluster, "the backup has later data than --time"),
            (is_stale, end.cluster, "a relative --time may be left from a restore: write a date"),
            (earlier, earlier, "this member has been restored before"),
            (newer, own.cluster or earlier or end.cluster, f"{newer}. `corum recover` can keep it"),
        ):
            if applies and not self._flags.discards(cluster):
                raise BootstrapError(
                    f"cannot restore: {reason}. To give up that cluster's data, add "
                    f"--discard-cluster={cluster:x}"
                )
        if newer:
            self._logger("warn", "discarding writes, as --discard-cluster allows", reason=newer)
        if replaced:
            self._logger("warn", "the backup may not hold what you expect", reason=replaced)
        return f"{end.cluster}:{end.revision}:{request.time_ns or 0}"

    def rebuild(self, facts: Facts, first: FirstList, network: Network) -> None:
        """Commit the restored data, which the next step installs."""
        time_ns = self._request.time_ns
        with _translated():
            end = self._backups.end()
            for name, other in facts.waiting.items():
                cluster, revision, its_ns = map(int, other.terms.split(":"))
                if cluster != end.cluster or revision > end.revision:
                    raise Blocked(f"{name} has a newer backup, or another: give all the same store")
                # "10 minutes ago" differs between machines. The earliest is before the mistake.
                time_ns = time_ns and min(time_ns, its_ns)
            saved = replace(self._backups, time_ns=time_ns).sources()
            with closing(Machine(facts.config, network, None, saved, first)) as machine:
                plan = choose(seen := machine.survey(), BACKUP, time.time_ns())
                lineage = replace(plan.lineage, is_unattended=True)
                built = carry_out(machine, seen, replace(plan, lineage=lineage))
        for warning in built.warnings:
            self._logger("warn", "the backup may not hold what you expect", reason=warning)
        as_of, cluster = format_time(plan.source.time_ns), f"{first.cluster:x}"
        self._logger(
            "info", "restored the backup", revision=built.had, time=as_of, cluster_id=cluster
        )


def _newer(own: Copy, end: Copy) -> str:
    more = excess(own, end)
    return more and f"this member's data is newer than the backup, which lacks {more}"


@contextmanager
def _translated() -> Generator[None]:
    try:
        yield
    except (BackupError, Unusable) as error:
        if any(isinstance(one, StoreUnavailable) for one in (error, error.__cause__)):
            raise Blocked(str(error)) from None
        raise BootstrapError(f"cannot restore: {error}") from None
