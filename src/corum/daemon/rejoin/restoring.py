"""A member's part in founding a cluster from a backup: `corum member run --restore-from`.

"10 minutes ago" is another time on each machine, and the newest point may move. So each member
offers a plan, and all take the same one. The cluster's id is a hash of that plan and of the
restored snapshot: members with different data cannot agree, and no id is used twice.
"""

from __future__ import annotations

import hashlib
import json
import secrets
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

from corum.apps.backup import points
from corum.apps.backup.errors import BackupError, StoreUnavailable
from corum.apps.backup.frames import read_key
from corum.apps.backup.log import Log
from corum.apps.backup.restore import restored
from corum.apps.backup.stores import open_store
from corum.apps.backup.times import format_time
from corum.common.files import write_file
from corum.common.values import value
from corum.config import Config
from corum.daemon import repairs
from corum.daemon.rejoin.admin import Blocked
from corum.daemon.rejoin.founding import Founding
from corum.daemon.rejoin.local_data import LocalData
from corum.datadir.restore import Refused, check_snapshot, write_member
from corum.membership.bootstrap import BootstrapError
from corum.telemetry.logger import Logger

BUMP: Final = 1_000_000_000
"""Revisions continue this far above the newest saved one, so that every watcher finds its revision
compacted, and reads again."""
AGREEMENT: Final = "restoring.json"
SNAPSHOT: Final = "restoring.db"
V2_KEYS: Final = "restored.v2.json"


@value
class Request:
    """What the operator asks for."""

    store: str
    key_file: Path | None = None
    time: str = ""
    """As it was typed; empty for the newest point."""
    time_ns: int | None = None
    discarded: tuple[int, ...] = ()
    """The ids of clusters whose data may be replaced."""


class Plan(NamedTuple):
    """One restore. Plans compare by their time."""

    time_ns: int
    newest_revision: int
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
        return cluster in self._request.discarded

    def declined(self, reason: str, cluster: int) -> None:
        if not (self.is_agreed and cluster == self.cluster_id):
            remedy = f"to replace its data, give every member --discard-cluster={cluster:x}"
            self._logger("warn", "not restoring the backup", reason=reason, remedy=remedy)

    def prepare(self, offers: Mapping[str, str]) -> None:
        """Take the common plan, and write its snapshot. Raises Blocked, BootstrapError."""
        try:
            plans = [self._plan or self._own_plan()]
            for name, offer in offers.items():
                digest, *plan = offer.split(":")
                if digest != self._digest:
                    self._take(plans[0])
                    raise Blocked(f"{name} has no --restore-from, or another --time")
                plans += [Plan(*map(int, plan))] if plan else []
            # The earliest time is surely before the mistake; the latest end of the store is newest.
            self._take(min(plans) if self._request.time else max(plans))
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
        last = points.find(log, time_ns=time_ns).span.last
        spans = points.spans(log)
        newest = spans[-1].last.timeline.cluster_id
        if newest != last.timeline.cluster_id:
            self._require_discarded(newest, "the backup has later data than --time, of the cluster")
        if earlier := repairs.read(self._data.dir)["restore"].detail:
            self._require_discarded(earlier, "this member has been restored before, as the cluster")
        saved = spans[-1].last.revision
        # Any id will do, because a damaged log may not tell its cluster.
        if not self._request.discarded and (own := self._data.newest_revision()) > saved:
            raise BackupError(
                f"the backup ends with revision {saved}, but this member's damaged data has {own}. "
                "To keep it, use etcdutl snapshot restore --skip-hash-check on its database in "
                f"{self._data.dir.snap}. To give it up, add --discard-cluster={newest}"
            )
        saved_index = saved + spans[-1].last.index_lead
        if not self._request.discarded and self._data.newest_write(int(newest, 16)) > saved_index:
            reason = f"the log in {self._data.dir.wal} has writes that the backup may lack"
            self._require_discarded(newest, f"{reason}, of the cluster")
        for warning in points.replaced_history(log) if time_ns is None else ():
            self._logger("warn", "the backup may not hold what you expect", reason=warning)
        revision = max(span.last.revision for span in spans)
        return Plan(time_ns or last.time_ns, revision, secrets.randbits(32))

    def _require_discarded(self, cluster: str, reason: str) -> None:
        if not self.discards(int(cluster, 16)):
            raise BackupError(f"{reason} {cluster}. To give it up, add --discard-cluster={cluster}")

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
        time = format_time(state.time_ns)
        self._logger("info", "fetched the backup", revision=state.revision, time=time)
        with self._snapshot.open("rb") as file:
            self._token = f"{self.offer}:{hashlib.file_digest(file, 'sha256').hexdigest()}"
        self._bump = BUMP + max(0, self._plan.newest_revision - state.revision)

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
        if repairs.read(data.dir)["restore"].detail != f"{first.cluster:x}":
            repairs.record(data.dir, "restore", f"{first.cluster:x}")
        write_member(data.dir, first, self._snapshot, self._bump)
        self._logger("info", "restored the backup", cluster_id=f"{first.cluster:x}")
