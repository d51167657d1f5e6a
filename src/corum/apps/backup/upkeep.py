"""Background jobs of the backup agent: periodic snapshots and retention."""

from __future__ import annotations

import time
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import replace
from threading import Thread
from typing import Final, TypeVar

from corum.apps.backup import retention
from corum.apps.backup.errors import BackupError, MemberFailed
from corum.apps.backup.log import Header, Log, Snapshot, log_name
from corum.apps.backup.member import Member
from corum.apps.backup.metrics import Metrics
from corum.apps.backup.settings import Settings
from corum.apps.backup.snapshots import save_snapshot
from corum.client.errors import ClientError
from corum.common.values import NS_PER_S
from corum.telemetry import logs

T = TypeVar("T")

_REST_FACTOR: Final = 10  # snapshots take at most about a tenth of the time


def in_thread(work: Callable[[], T]) -> Future[T]:
    """Run `work` in a thread that, unlike an executor's, does not delay the process's exit."""
    future: Future[T] = Future()

    def run() -> None:
        try:
            future.set_result(work())
        except Exception as error:
            future.set_exception(error)

    Thread(target=run, daemon=True).start()
    return future


class Upkeep:
    """Runs one background job at a time, and records its result in the next header."""

    def __init__(self, log: Log, member: Member, settings: Settings, metrics: Metrics) -> None:
        self._log = log
        self._member = member
        self._settings = settings
        self._metrics = metrics
        self._job: Future[None] | None = None
        self._new: Snapshot | None = None
        self._oldest: Snapshot | None = None
        self._lost: Snapshot | None = None
        self._snapshot_at_s = self._retention_at_s = 0.0

    def applied_to(self, header: Header) -> Header:
        """Return the next header with the results of finished jobs."""
        new, oldest = self._new, self._oldest
        if new and new.name != header.snapshot.name and new.revision <= header.revision:
            snapshot = replace(new, sequence=header.sequence)
            header = replace(header, snapshot=snapshot, changes_bytes=0)
        if oldest and oldest.sequence > header.oldest:
            header = replace(header, oldest=oldest.sequence)
        return header

    def step(self, saved: Header, *, users_changed: bool) -> None:
        """Start the next job that is due."""
        if self._job and not self._job.done():
            return
        self._collect()
        now_s, oldest = time.monotonic(), self._oldest
        if self._new and self._new.name == saved.snapshot.name:
            self._new = None
        # a saved header no longer refers to the files
        if oldest and oldest.sequence <= saved.oldest:
            self._oldest = None
            self._job = in_thread(lambda: retention.delete_before(self._log, oldest))
        elif (
            not self._new
            and now_s >= self._snapshot_at_s
            and (users_changed or self._is_snapshot_due(saved))
        ):
            self._job = in_thread(lambda: self._save_snapshot(saved))
        elif now_s >= self._retention_at_s:
            self._retention_at_s = now_s + min(
                self._settings.inspection_s, self._settings.retention_s
            )
            self._job = in_thread(lambda: self._inspect_store(saved))

    def _collect(self) -> None:
        job, self._job = self._job, None
        try:
            if job:
                job.result()
        except (BackupError, ClientError, OSError) as error:
            self._metrics.errors.add()
            logs.get().warn("a snapshot or retention failed and will be retried", error=str(error))

    def _is_snapshot_due(self, saved: Header) -> bool:
        snapshot, settings = saved.snapshot, self._settings
        age_s = (time.time_ns() - snapshot.time_ns) / NS_PER_S
        return (
            snapshot == self._lost
            or age_s >= settings.snapshot_interval_s
            or age_s < 0  # the clock was set back, so changes of users could go unnoticed
            or saved.changes_bytes >= max(settings.changes_bytes, 4 * snapshot.size_bytes)
        )

    def _save_snapshot(self, saved: Header) -> None:
        began_s = time.monotonic()
        try:
            snapshot, _ = save_snapshot(self._log, self._member, saved.sequence + 1)
        finally:
            self._snapshot_at_s = began_s + _REST_FACTOR * (time.monotonic() - began_s)
        # Check the history again: the snapshot used a different connection than the watch.
        self._member.position().check_continues(saved)
        if snapshot.revision < saved.revision:
            raise MemberFailed("the snapshot came from a member that lags behind")
        self._new = snapshot

    def _inspect_store(self, saved: Header) -> None:
        if name := self._lost_file(saved):
            self._lost = saved.snapshot
            self._metrics.errors.add()
            logs.get().warn("a file has disappeared from the store; taking a snapshot", file=name)
        cutoff_ns = time.time_ns() - int(self._settings.retention_s * NS_PER_S)
        self._oldest = retention.oldest_needed(self._log, saved, cutoff_ns)

    def _lost_file(self, saved: Header) -> str:
        """Return the name of a missing file that a restore of the newest point needs, or ""."""
        snapshot = saved.snapshot
        for name in filter(None, (snapshot.name, snapshot.v2_name)):
            if not self._log.store.exists(name):
                return name
        found = self._log.sequences(snapshot.replay_from)
        needed = range(snapshot.replay_from, saved.sequence + 1)
        return next((log_name(number) for number in needed if next(found, 0) != number), "")
