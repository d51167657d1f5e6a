"""`corum backup run`: keeps a recorder running, through any failure.

The store holds all state. After any failure the agent reads the end of the log again and connects
to the next member, exactly as after a crash.
"""

from __future__ import annotations

import secrets
import time
from collections.abc import Mapping
from contextlib import closing, suppress
from itertools import cycle
from threading import Event
from typing import Any, Final

from corum.apps.backup import retention
from corum.apps.backup.errors import (
    BackupError,
    Damaged,
    HistoryBroken,
    MemberFailed,
    StoreUnavailable,
    Superseded,
    WatchStalled,
)
from corum.apps.backup.log import Header, Log, Timeline, log_name
from corum.apps.backup.member import Member
from corum.apps.backup.metrics import Metrics
from corum.apps.backup.recorder import Recorder
from corum.apps.backup.settings import Settings
from corum.apps.backup.snapshots import save_snapshot
from corum.client.errors import ClientError, PermissionDenied, ResourceExhausted
from corum.client.options import Options
from corum.common.values import NS_PER_S
from corum.errors import AUTH_FAILED, USER_EMPTY
from corum.telemetry import logs

_SNAPSHOT_PAUSE_MAX_S: Final = 60.0


class Agent:
    """Runs the backup. `arguments` are for `corum.Client`: endpoints, user, password and tls."""

    def __init__(self, log: Log, arguments: Mapping[str, Any], settings: Settings) -> None:
        self.metrics = Metrics()
        self.stopped = Event()
        self._log = log
        self._settings = settings
        self._login = dict(arguments)
        self._endpoints = Options(self._login.pop("endpoints")).endpoints
        self._broken: tuple[Timeline, str] | None = None
        self._last_stall = ""
        self._needs_fragments = False
        self._has_recorded = False
        self._is_own_store = False
        self._snapshot_pause_s = 0.0

    def run(self) -> None:
        """Save changes until `stopped` is set. Raises BackupError if only an operator can help."""
        for endpoint in cycle(self._endpoints):
            try:
                member = Member(endpoint, self._login, self._settings.message_bytes_max)
                with closing(member):
                    self._record(member)
            except Superseded:
                self._stand_by()
            except (ClientError, MemberFailed, StoreUnavailable, Damaged, OSError) as error:
                self._failed(endpoint, error)
            if self.stopped.wait(self._settings.retry_s / len(self._endpoints)):
                return

    def _record(self, member: Member) -> None:
        end = self._log.end()
        saved = self._log.at_or_before(end)
        if saved and not self.metrics.complete_at_s:
            self.metrics.complete_at_s = saved.time_ns / NS_PER_S
        if saved and not self._is_own_store:
            self._is_own_store = saved.timeline.cluster_id == member.position().cluster_id
        reason = self._reason_for_new_timeline(saved, end)
        if saved is None or reason:
            saved = self._begin_timeline(member, saved, end + 1, reason)
        if not self._has_recorded:
            self._log.check_exclusive_creation(saved)
        # Request fragments only when needed: Go etcd takes quadratic time to split a response.
        fragments, self._needs_fragments = self._needs_fragments, False
        try:
            recorder = Recorder(
                self._log,
                member,
                saved,
                self._settings,
                self.metrics,
                is_proven=bool(reason),
                fragments=fragments,
            )
            self._has_recorded = self._is_own_store = True
            endpoint = member.options.endpoints[0]
            logs.get().info("saving changes", endpoint=endpoint, after_revision=saved.revision)
            recorder.run(self.stopped)
        except HistoryBroken as error:
            self._broken = saved.timeline, str(error)
        except ResourceExhausted:
            self._needs_fragments = True
            if fragments:
                raise
        except WatchStalled as error:
            if self._last_stall == str(error):
                self._broken = saved.timeline, "gap: the cluster did not send its changes"
            self._last_stall = str(error)
            raise

    def _reason_for_new_timeline(self, saved: Header | None, end: int) -> str:
        if not end:
            return "first backup"
        try:
            self._log.check(log_name(end))
        except Damaged as error:
            return f"gap: {error}"
        if saved and self._broken and self._broken[0] == saved.timeline:
            return self._broken[1]
        return ""

    def _begin_timeline(
        self, member: Member, last: Header | None, sequence: int, reason: str
    ) -> Header:
        self.stopped.wait(self._snapshot_pause_s)
        position = member.position()
        known = last.timeline.cluster_id if last else position.cluster_id
        if known != position.cluster_id and not self._settings.accepts_new_cluster:
            raise BackupError(
                f"the store holds backups of cluster {known}, but the endpoint belongs to cluster "
                f"{position.cluster_id}. Use another store, or add --new-cluster if this cluster "
                "replaces the old one"
            )
        # Back off, so that a full store does not make the member send snapshots continuously.
        pause_s = 2 * self._snapshot_pause_s or self._settings.retry_s
        self._snapshot_pause_s = min(pause_s, _SNAPSHOT_PAUSE_MAX_S)
        snapshot, last_change = save_snapshot(self._log, member, sequence)
        number = last.timeline.number + 1 if last else 1
        header = Header(
            sequence=sequence,
            oldest=last.oldest if last else sequence,
            timeline=Timeline(number, secrets.token_hex(8), position.cluster_id, sequence, reason),
            snapshot=snapshot,
            revision=snapshot.revision,
            time_ns=max(snapshot.time_ns, last.time_ns if last else 0),
            changes_bytes=0,
            fingerprint=last_change,
            term=position.term,
            index_lead=position.index_lead_min,
        )
        try:
            self._log.append(header)
        except Superseded:
            self._log.store.delete([name for name in (snapshot.name, snapshot.v2_name) if name])
            raise
        self._snapshot_pause_s = 0.0
        if last:
            self.metrics.gaps.add()
            logs.get().warn("began a new timeline", timeline=number, reason=reason)
        return header

    def _failed(self, endpoint: str, error: Exception) -> None:
        is_refused = isinstance(error, (PermissionDenied, AUTH_FAILED, USER_EMPTY))
        if is_refused and not self._has_recorded:
            raise BackupError(f"{error}: log in as a user with the role root") from None
        self.metrics.errors.add()
        logs.get().warn("the backup is interrupted; retrying", endpoint=endpoint, error=str(error))
        if isinstance(error, StoreUnavailable) and self._is_own_store:
            # Delete expired files without recording that in a header first: the store may be full.
            with suppress(StoreUnavailable, Damaged):
                cutoff_ns = time.time_ns() - int(self._settings.retention_s * NS_PER_S)
                if kept := retention.oldest_needed(self._log, self._log.head(), cutoff_ns):
                    retention.delete_before(self._log, kept)

    def _stand_by(self) -> None:
        """Wait until the other agent has stopped writing."""
        logs.get().warn("another agent writes to this store; standing by")
        self.metrics.standby.set(1)
        self._broken, self._snapshot_pause_s = None, 0.0
        end, changed_s = 0, time.monotonic()
        silence_max_s = self._settings.takeover_s + self._settings.interval_s
        while time.monotonic() - changed_s < silence_max_s:
            if self.stopped.wait(self._settings.retry_s):
                break
            with suppress(StoreUnavailable):
                if (newest := self._log.end()) != end:
                    end, changed_s = newest, time.monotonic()
        self.metrics.standby.set(0)
