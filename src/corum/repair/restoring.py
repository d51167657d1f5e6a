"""A member's part in founding a cluster from a backup: `corum member run --restore-from`.

"10 minutes ago" is another time on each machine, and the newest point may move. So each member
offers a plan, and all take the same one. The cluster's id is a hash of that plan and of the
restored snapshot: members with different data cannot agree, and no id is used twice.
"""

from __future__ import annotations

import hashlib
import json
import secrets
import time
from collections.abc import Mapping
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import Final, NamedTuple

from corum.apps.backup import points
from corum.apps.backup.errors import BackupError, StoreUnavailable
from corum.apps.backup.frames import read_key
from corum.apps.backup.log import Header, Log
from corum.apps.backup.restore import V2_KEYS, restored
from corum.apps.backup.stores import open_store
from corum.apps.backup.times import format_time, is_relative
from corum.apps.backup.upkeep import in_thread
from corum.common.files import write_file
from corum.common.retry import Blocked
from corum.common.values import value
from corum.config import Config
from corum.datadir import markers
from corum.datadir.restore import Refused, check_snapshot, write_member
from corum.membership.bootstrap import BootstrapError
from corum.repair.founding import Founding
from corum.repair.local_data import LocalData
from corum.telemetry.logger import Logger

COMPARE_S: Final = 5.0
"""How long a member with good data delays its start to compare that with the backup."""
AGREEMENT: Final = "restoring.json"
SNAPSHOT: Final = "restoring.db"
KEEP_DAMAGED: Final = "To keep it, use etcdutl snapshot restore --skip-hash-check on the database"


@value
class Request:
    """The options of a restore."""

    store: str
    """Empty if only the other options are left."""
    key_file: Path | None = None
    time: str = ""
    """The text as typed; empty for the newest point."""
    time_ns: int | None = None
    discarded: tuple[int, ...] = ()
    """The ids of clusters whose data may be replaced."""


class Plan(NamedTuple):
    """One restore."""

    time_ns: int
    revision: int
    """The new cluster's first revision. No client has seen it, so every watcher reads again."""
    nonce: int


class Restoring(Founding):
    """A cluster with the members of --initial-cluster and the data of a backup."""

    replaces_data = True

    def __init__(self, config: Config, data: LocalData, logger: Logger, request: Request) -> None:
        super().__init__(config, data, logger)
        self._request = request
        self._snapshot = data.dir.path / SNAPSHOT
        self._digest = hashlib.sha256(request.time.encode()).hexdigest()[:8]
        self._plan: Plan | None = None
        self._bump = 0
        """Not 0 once the plan's snapshot is written."""
        self.offer, self.is_agreed = self._digest, False
        agreed = json.loads(data.agreement(AGREEMENT) or "null")
        if agreed and agreed["digest"] == self._digest:
            self._take(Plan(*agreed["plan"]))
            self._token, self._bump, self.is_agreed = agreed["token"], agreed["bump"], True

    def discards(self, cluster: int) -> bool:
        return bool(self._request.store) and cluster in self._request.discarded

    def declined(self, cluster: int, *, has_quorum: bool) -> None:
        if self.is_agreed and cluster == self.cluster_id:
            return
        remedy = "remove the options of the restore"
        if has_quorum:
            reason = "a cluster has a quorum"
        elif markers.repairs(self._data.dir)["restore"].detail == f"{cluster:x}":
            reason = "this member has been restored, and has good data"
        else:
            reason = "this member has data that may be newer than the backup"
            with suppress(BackupError, OSError):  # which includes the timeout
                reason = self._compare()
            remedy += (
                ". If the quorum is lost, run `corum recover`. To give this data up, restart all "
                f"members with --discard-cluster={cluster:x}"
            )
        self._logger("warn", "not restoring the backup", reason=reason, remedy=remedy)

    @cached_property
    def _own_revision(self) -> int:
        """A damaged database is scanned for this, which must not happen at every attempt."""
        return self._data.newest_revision()

    def _compare(self) -> str:
        saved = in_thread(lambda: points.spans(self._open())).result(COMPARE_S)[-1].last
        return self._newer_data(saved) or (
            f"this member has data up to revision {self._own_revision}, the backup {saved.revision}"
        )

    def _newer_data(self, saved: Header) -> str:
        """Return how this member's data is newer than the backup's end, or ""."""
        if self._own_revision > saved.revision:
            return (
                f"this member's data is newer than the backup: the backup ends with revision "
                f"{saved.revision}, but {self._data.dir.snap} has {self._own_revision}"
            )
        cluster = int(saved.timeline.cluster_id, 16)
        if self._data.newest_write(cluster) > saved.revision + saved.index_lead:
            return f"the log in {self._data.dir.wal} has newer writes that the backup may lack"
        return ""

    def prepare(self, offers: Mapping[str, str]) -> None:
        """Take the common plan, and write its snapshot. Raises Blocked, BootstrapError."""
        if not self._request.store:
            raise BootstrapError("--time and --discard-cluster need --restore-from")
        try:
            plans = [self._plan or self._own_plan()]
            for name, offer in offers.items():
                digest, *plan = offer.split(":")
                if digest != self._digest:
                    self._take(plans[0])
                    raise Blocked(f"{name} has no --restore-from, or another --time")
                plans += [Plan(*map(int, plan))] if plan else []
            # The earliest time is surely before the mistake; the latest end of the store is newest.
            times_ns, revisions, nonces = zip(*plans, strict=True)
            time_ns = min(times_ns) if self._request.time else max(times_ns)
            self._take(Plan(time_ns, max(revisions), max(nonces)))
            if len(plans) == len(self._config.members) and not self._bump:
                self._write_snapshot()
        except StoreUnavailable as error:
            raise Blocked(str(error)) from None
        except BackupError as error:
            raise BootstrapError(f"cannot restore: {error}") from None

    def _open(self) -> Log:
        request = self._request
        return Log(open_store(request.store), request.key_file and read_key(request.key_file))

    def _own_plan(self) -> Plan:
        """Find the point, and refuse what a forgotten flag would do without being told."""
        log, time_ns = self._open(), self._request.time_ns
        spans = points.spans(log)
        if (replaced := points.replacement(spans)) and time_ns is None:
            raise BackupError(f"{replaced}. Choose: {points.choice_of_times(spans)}")
        last = points.find(log, time_ns=time_ns).span.last
        saved = spans[-1].last
        newest = saved.timeline.cluster_id
        if newest != last.timeline.cluster_id:
            self._require_discarded(newest, "the backup has later data than --time, of the cluster")
        if is_relative(self._request.time) and saved.revision > points.BUMP:
            reason = "a relative --time may be left from the restore that founded the cluster"
            self._require_discarded(newest, reason, "Write a date, or remove it")
        if earlier := markers.repairs(self._data.dir)["restore"].detail:
            self._require_discarded(earlier, "this member has been restored before, as the cluster")
        if newer := self._newer_data(saved):
            own = f"{cluster:x}" if (cluster := self._data.cluster_id()) else earlier or newest
            self._require_discarded(own, f"{newer}, of the cluster", KEEP_DAMAGED)
            self._logger("warn", "discarding writes, as --discard-cluster allows", reason=newer)
        if replaced:
            self._logger("warn", "the backup may not hold what you expect", reason=replaced)
        unused = points.unused_revision(spans, time.time_ns())
        revision = max(unused, self._own_revision + points.BUMP)
        return Plan(time_ns or last.time_ns, revision, secrets.randbits(32))

    def _require_discarded(self, cluster: str, reason: str, other_way: str = "") -> None:
        if not self.discards(int(cluster, 16)):
            way = f"{other_way}. Or, to" if other_way else "To"
            raise BackupError(
                f"{reason} {cluster}. {way} give that data up, add --discard-cluster={cluster}"
            )

    def _take(self, plan: Plan) -> None:
        if plan != self._plan:
            if self.is_agreed:
                self.is_agreed = False
                self._data.forget_agreements()
            self._plan, self._bump = plan, 0
            self.offer = ":".join([self._digest, *map(str, plan)])

    def _write_snapshot(self) -> None:
        assert self._plan is not None
        log = self._open()
        with restored(log, points.find(log, time_ns=self._plan.time_ns)) as state:
            write_file(self._snapshot, state.etcd_snapshot())
        for warning in state.warnings:
            self._logger("warn", "the backup may not hold what you expect", reason=warning)
        if state.snapshot.v2_name:
            path = self._data.dir.path / V2_KEYS
            write_file(path, log.read(state.snapshot.v2_name))
            remedy = f"when the cluster runs: corum import --v2 {path}"
            self._logger("warn", "the v2 keys need one more command", remedy=remedy)
        as_of = format_time(state.time_ns)
        self._logger("info", "fetched the backup", revision=state.revision, time=as_of)
        with self._snapshot.open("rb") as file:
            self._token = f"{self.offer}:{hashlib.file_digest(file, 'sha256').hexdigest()}"
        self._bump = self._plan.revision - state.revision

    def agree(self) -> None:
        if not self._bump:
            raise Blocked("another member has not read the backup yet")
        agreed = {"digest": self._digest, "plan": self._plan, "token": self._token}
        self._data.agree(AGREEMENT, json.dumps({**agreed, "bump": self._bump}))
        self.is_agreed = True

    def found(self) -> None:
        """Set the old files aside, and write the new ones. After a kill, this starts over."""
        data, first = self._data, self._first_list()
        try:
            check_snapshot(self._snapshot)
        except Refused as error:
            raise BootstrapError(f"{self._snapshot} is damaged: {error}") from None
        if data.has_files():
            self._logger("warn", "set the old files aside", path=data.set_aside("replaced"))
        if markers.repairs(data.dir)["restore"].detail != f"{first.cluster:x}":
            markers.record_repair(data.dir, "restore", f"{first.cluster:x}")
        write_member(data.dir, first, self._snapshot, self._bump)
        self._logger("info", "restored the backup", cluster_id=f"{first.cluster:x}")
