"""Appends the changes of one watch stream to the log, in files of whole revisions."""

from __future__ import annotations

import time
from dataclasses import replace
from threading import Event
from typing import Final

from corum.apps.backup.errors import HistoryBroken, MemberFailed, WatchStalled
from corum.apps.backup.log import Header, Log
from corum.apps.backup.member import COMPACTED, RESTORED, ChangeStream, Member
from corum.apps.backup.metrics import Metrics
from corum.apps.backup.poller import Poller
from corum.apps.backup.records import CHANGE, INT, TIME, Batch, fingerprint
from corum.apps.backup.settings import Settings
from corum.apps.backup.upkeep import Upkeep, in_thread
from corum.client.errors import ClientError
from corum.common.values import NS_PER_S
from corum.mvcc.revision import stored_key, stored_tombstone
from corum.pb import kv

_WAIT_S: Final = 0.05


class Recorder:
    """Appends changes to the log after the header `saved`, until the stream ends.

    The recorder first verifies that the cluster continues the saved history, unless `saved` was
    just taken from this member (`is_proven`). It starts the watch one revision early and compares
    that revision with the saved fingerprint. If the saved revision has no change, as after a
    restore with --bump-revision, it must still be the cluster's oldest revision.
    """

    def __init__(
        self,
        log: Log,
        member: Member,
        saved: Header,
        settings: Settings,
        metrics: Metrics,
        *,
        is_proven: bool,
        fragments: bool,
    ) -> None:
        self._log = log
        self._member = member
        self._saved = saved
        self._settings = settings
        self._metrics = metrics
        self._position = member.position()
        self._position.check_continues(saved)
        self._is_proven = is_proven or saved.revision == 1  # revision 1 is the empty store
        if not self._is_proven and not saved.fingerprint:
            self._is_proven = self._is_oldest(saved.revision)
        if not self._is_proven and (not saved.fingerprint or self._may_lack(saved.revision)):
            raise HistoryBroken(COMPACTED)
        first = saved.revision + 1 if self._is_proven else saved.revision
        self._stream = ChangeStream(member, first, fragments=fragments)
        self._poller = Poller(member, settings.interval_s)
        self._upkeep = Upkeep(log, member, settings, metrics)
        self._batch = Batch()
        self._batch_leases: set[int] = set()
        self._revision, self._sub = saved.revision, 0
        self._checked, self._check_at_s = saved.revision, 0.0
        self._last_change = (b"", b"")
        self._time_ns = saved.time_ns
        self._saved_at_s = self._heard_at_s = time.monotonic()

    def run(self, stopped: Event) -> None:
        """Record until `stopped` is set. Raises BackupError, ClientError, OSError."""
        polling = in_thread(self._poller.run)
        save_at_s = 0.0
        try:
            while not stopped.is_set():
                if not self._receive():
                    self._check_progress()
                now_s = time.monotonic()
                if now_s >= self._check_at_s:
                    self._check_deletions()
                is_full = self._batch.size_bytes >= self._settings.file_bytes
                if (is_full or now_s >= save_at_s) and self._save():
                    save_at_s = now_s + self._settings.interval_s
                    self._look_after_store()
                if polling.done():
                    polling.result()
        except (ClientError, MemberFailed, HistoryBroken):
            self._save()  # the cluster may be lost, so save what has arrived
            raise
        else:
            self._drain()
            self._save()
        finally:
            self._poller.stopped.set()
            self._batch.close()

    def _drain(self) -> None:
        """Receive the changes that are still in transit, for at most one interval."""
        end_s = time.monotonic() + self._settings.interval_s
        try:
            while self._receive() and time.monotonic() < end_s:
                pass
        except (ClientError, MemberFailed, HistoryBroken):
            pass  # the next run detects and handles the problem

    def _receive(self) -> bool:
        """Add the next message and the poller's records to the batch; False without a message."""
        message, records = self._stream.receive(_WAIT_S), self._poller.records
        if (message or records) and self._stream.is_between_revisions:
            self._batch.add(TIME, INT.pack(self._now_ns()))
            while records:
                self._batch.add(*records.popleft())
        if message is None:
            return False
        for event in self._stream.events(message):
            self._add(event)
        if not self._is_proven and self._sub and self._stream.is_between_revisions:
            self._prove()
        self._heard_at_s = time.monotonic()
        return True

    def _add(self, event: kv.Event) -> None:
        pair = event.kv
        if pair.mod_revision != self._revision:
            if not self._is_proven:
                self._prove()
            if pair.mod_revision != self._revision + 1:
                raise HistoryBroken(COMPACTED)
            if (
                self._batch.size_bytes >= self._settings.file_bytes
                and self._revision > self._saved.revision
            ):
                self._write()  # Go's etcd sends up to 1,000 revisions of any size in one response
                self._batch.add(TIME, INT.pack(self._now_ns()))
            self._revision, self._sub = pair.mod_revision, 0
        if event.type == kv.Event.DELETE:
            stored, pair = stored_tombstone(self._revision, self._sub), kv.KeyValue(key=pair.key)
        else:
            stored = stored_key(self._revision, self._sub)
        self._sub += 1
        self._last_change = stored, pair.SerializeToString()
        if self._is_proven:
            self._batch.add(CHANGE, *self._last_change)
        if pair.lease and pair.lease not in self._batch_leases:
            self._batch_leases.add(pair.lease)
            self._poller.note_lease(pair.lease)

    def _prove(self) -> None:
        if fingerprint(*self._last_change) != self._saved.fingerprint:
            is_compacted = self._member.is_compacted(self._saved.revision - 1)
            raise HistoryBroken(COMPACTED if is_compacted else RESTORED)
        self._is_proven = True

    def _is_oldest(self, revision: int) -> bool:
        return self._member.is_compacted(revision - 1) and not self._member.is_compacted(revision)

    def _may_lack(self, revision: int) -> bool:
        """Whether the watch may have omitted deletions at or after this revision."""
        return self._position.drops_deletions and self._member.is_compacted(revision - 1)

    def _check_deletions(self) -> None:
        """Raise HistoryBroken if a compaction may have hidden deletions from the watch.

        This runs soon after changes arrive, so that a later compaction does not cause a false
        alarm.
        """
        if self._revision > self._checked and self._may_lack(self._checked + 1):
            raise HistoryBroken(COMPACTED)
        self._checked, self._check_at_s = self._revision, time.monotonic() + _WAIT_S

    def _save(self) -> bool:
        """Write the batch between two responses. Returns False if it is too early."""
        if not (self._is_proven and self._stream.is_between_revisions):
            return False
        self._write()
        return True

    def _write(self) -> None:
        """Write a log file if there is anything to record. The last revision must be whole."""
        saved, batch = self._saved, self._batch
        self._check_deletions()
        complete_at_s = self._take_positions()
        plain = replace(
            saved,
            sequence=saved.sequence + 1,
            revision=self._revision,
            time_ns=self._now_ns(),
            changes_bytes=saved.changes_bytes + batch.size_bytes,
            fingerprint=fingerprint(*self._last_change) if self._sub else saved.fingerprint,
            term=max(saved.term, self._position.term),
            index_lead=max(saved.index_lead, self._position.index_lead_min),
        )
        header = self._upkeep.applied_to(plain)
        is_quiet = time.monotonic() - self._saved_at_s >= self._settings.heartbeat_s
        if batch.size_bytes or header != plain or (is_quiet and complete_at_s):
            self._log.append(header, batch.blocks())
            batch.close()
            self._batch, self._batch_leases = Batch(), set()
            self._saved, self._saved_at_s = header, time.monotonic()
        self._metrics.complete_at_s = complete_at_s or self._metrics.complete_at_s
        self._metrics.revision.set(header.revision)
        self._metrics.snapshot_time.set(header.snapshot.time_ns / NS_PER_S)

    def _take_positions(self) -> float:
        """Return the time of the newest polled position that the stream has reached, or 0."""
        positions, time_s = self._poller.positions, 0.0
        while positions and positions[0][1].revision <= self._revision:
            time_s, self._position = positions.popleft()
            self._heard_at_s = time.monotonic()
        return time_s

    def _look_after_store(self) -> None:
        (asked_ns, state), snapshot = self._poller.auth_state, self._saved.snapshot
        users_changed = asked_ns > snapshot.time_ns and state != snapshot.auth_state
        self._upkeep.step(self._saved, users_changed=users_changed)

    def _check_progress(self) -> None:
        silence_max_s = self._settings.stall_s + 2 * self._settings.interval_s
        if time.monotonic() - self._heard_at_s > silence_max_s:
            raise WatchStalled(f"no change after revision {self._revision} arrives")

    def _now_ns(self) -> int:
        """Return the current time. The result never decreases, even if the clock steps back."""
        self._time_ns = max(self._time_ns, time.time_ns())
        return self._time_ns
