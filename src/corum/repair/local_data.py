"""Examines a stopped member's data directory, sets damaged files aside, and creates new ones."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, Literal

from corum.backend import BackendError, schema
from corum.backend.saved import index_in, is_bbolt
from corum.common.files import remove_file, sync_directory, write_file
from corum.common.values import value
from corum.daemon import boot, faults, forcing, storage
from corum.daemon.received_databases import whole_of
from corum.datadir import markers
from corum.datadir.stopped import (
    current_v2_store,
    has_v2_content,
    open_backend,
    read_log,
    request_of,
)
from corum.membership.bootstrap import FIRST_TERM, FirstList
from corum.membership.members import Member
from corum.mvcc.revision import main_of
from corum.pb import raft_internal
from corum.pb.codec.log import decode_metadata
from corum.raft import Entry
from corum.repair import stored
from corum.server.core.members_in_log import members_after
from corum.telemetry.logger import Logger
from corum.wal import DataDir, SnapshotFiles
from corum.wal.errors import UNREADABLE
from corum.wal.replay import ids_in

AGREEMENTS: Final = ("member/bootstrap-*", "restoring.*")
_CONTENT: Final = (schema.KEY, schema.LEASE, schema.AUTH_USERS, schema.AUTH_ROLES)
_KEY_WRITES: Final = ("put", "delete_range", "txn")
_WRITES: Final = (*_KEY_WRITES, "lease_grant", "auth_user_add", "auth_role_add")


@value
class Examined:
    state: Literal["empty", "good", "doubtful", "damaged"]
    """Doubtful data is readable, but its log has lost entries that the member has acknowledged."""
    reason: str = ""
    member_id: int = 0
    cluster_id: int = 0
    is_blank: bool = False
    """Whether the log holds nothing from a leader yet."""
    is_alone: bool = False
    """Whether the cluster has no other member."""
    damage: str = ""
    """Damage in otherwise good data. A member can run with it, if the cluster needs its vote."""


class LocalData:
    """A data directory that is created and locked. Methods raise OSError."""

    def __init__(self, data: DataDir, logger: Logger, *, sync: bool = True) -> None:
        """`sync` is False for `--unsafe-no-fsync`, which expects to lose the end of its log."""
        self.dir = data
        self._logger = logger
        self._sync = sync

    def examine(self) -> Examined:
        """Read the files, and rebuild a damaged index. A missing permission is not damage."""
        try:
            damage = self._check_database()
            found = self._read()
        except faults.DAMAGE as error:
            return Examined("damaged", str(error))
        except OSError as error:
            if error.errno not in UNREADABLE:
                raise
            return Examined("damaged", str(error))
        if damage is not None:
            markers.DAMAGED.note(self.dir, damage)
            is_good = found.state == "good"
            return (
                replace(found, damage=str(damage)) if is_good else Examined("damaged", str(damage))
            )
        if found.state == "good":
            storage.found_intact(self.dir, self._logger)
        return found

    def _check_database(self) -> BackendError | None:
        data = self.dir
        is_small = (
            data.backend.exists() and data.backend.stat().st_size <= stored.ALWAYS_CHECKED_BYTES
        )
        if is_small or markers.DAMAGED.read(data):
            return storage.check_for_start(data, self._logger)
        return None

    def _read(self) -> Examined:
        data = self.dir
        applied = _applied_index(data)
        if not data.has_wal():
            if applied or any(data.snap.glob("*.snap")):
                return Examined("damaged", f"{data.wal} holds no log")
            return Examined("empty")
        log = read_log(data)
        member, cluster = decode_metadata(log.replay.metadata)
        if not member:
            return Examined("damaged", f"the log in {data.wal} names no member")
        first, entries = log.snapshot.index if log.snapshot else 0, log.replay.entries
        newer = (whole_of(data.backend, first), SnapshotFiles(data.snap).database_path(first))
        if applied < first and not any(path.exists() for path in newer):
            reason = f"{data.backend} is missing or older than the log's snapshot"
            return Examined("damaged", reason)
        is_blank = not first and (not entries or entries[-1].term <= FIRST_TERM)
        if lost := markers.LOST.read(data):
            return Examined("damaged" if is_blank else "doubtful", lost, member, cluster)
        last = first + len(entries)
        # A database of Go etcd that is not imported yet may be ahead of its log.
        if self._sync and not is_bbolt(data.bbolt) and boot.has_lost_entries(data, last, applied):
            reason = f"the log in {data.wal} ends at entry {last}, but the database has {applied}"
            return Examined("doubtful", reason, member, cluster)
        is_alone = members_after(log.snapshot, entries) == {member}
        return Examined("good", "", member, cluster, is_blank, is_alone)

    def holds_nothing(self) -> bool:
        """Whether good data has no keys, leases, users or roles, in the database or the log."""
        log = read_log(self.dir)
        if any(_is_any_of(entry, _WRITES) for entry in log.replay.entries):
            return False
        if has_v2_content(current_v2_store(log, 0)):
            return False
        if not _applied_index(self.dir):
            return True
        with open_backend(self.dir) as saved:
            found = (one for one in saved.buckets() if one.name.decode("latin-1") in _CONTENT)
            return not any(batch for bucket in found for batch in bucket.scan())

    def cluster_id(self) -> int:
        """Return the cluster that the log names, or 0 if it cannot be read."""
        with suppress(OSError):
            return ids_in(self.dir.wal)[1]
        return 0

    def known_members(self) -> list[Member]:
        """Return the member list of the data, or of the data last set aside, if it is readable.

        The log stands in for a damaged database: the flags of a founder may name no other member.
        """
        own = self.dir
        if not own.has_wal() and (successor := markers.successor(own)):
            return list(successor.members)
        unreadable = (*stored.UNREADABLE, OSError)
        for folder in (own.member, *sorted(own.path.glob("member.damaged-*"))[-1:]):
            data = DataDir(own.path, folder / "wal")
            if not own.wal.is_relative_to(own.member):
                data.wal = Path(f"{own.wal}{folder.name.removeprefix(own.member.name)}")
            data.snap = folder / "snap"
            data.backend, data.bbolt = data.snap / own.backend.name, data.snap / own.bbolt.name
            with suppress(*unreadable), open_backend(data) as saved:
                if members := stored.members_in(saved):
                    return members
            with suppress(*unreadable):
                if members := read_log(data).peers():
                    return members
        return []

    def newest_revision(self) -> int:
        """Return the newest revision that can still be read from the database, or 0."""
        revision = 0
        with suppress(*stored.UNREADABLE, OSError), open_backend(self.dir) as saved:
            with suppress(*stored.UNREADABLE):
                return stored.revision_in(saved)
            for keys in (one for one in saved.buckets() if one.name == schema.KEY.encode()):
                for batch in keys.scan():  # as far as the damage allows
                    revision = main_of(batch[-1][0])
        return revision

    def newest_write(self, cluster: int) -> int:
        """Return the index of the last write of keys in a readable log of `cluster`, or 0."""
        with suppress(*faults.DAMAGE, OSError, ValueError):
            log = read_log(self.dir).replay
            if decode_metadata(log.metadata)[1] == cluster:
                writes = (one for one in reversed(log.entries) if _is_any_of(one, _KEY_WRITES))
                return next((one.index for one in writes), 0)
        return 0

    def has_files(self) -> bool:
        return self.dir.wal.exists() or any(self.dir.snap.iterdir())

    def set_aside(self, why: Literal["damaged", "replaced"]) -> str:
        """Rename the member's files, lock a new empty folder, and return the files' new place."""
        data = self.dir
        suffix = f".{why}-{datetime.now(UTC):%Y%m%dT%H%M%S.%f}"
        # Move a separate WAL first, so that after a crash the other files still count as damaged.
        is_separate = data.wal.exists() and not data.wal.is_relative_to(data.member)
        for folder in (data.wal, data.member) if is_separate else (data.member,):
            folder.rename(f"{folder}{suffix}")
            sync_directory(folder.parent)
        data.unlock()
        data.create()
        data.lock()
        return f"{data.member}{suffix}"

    def was_damaged(self) -> bool:
        """Whether files were given up here, which proves that a cluster has existed."""
        is_replaced = markers.SUCCESSOR.path(self.dir).exists()
        return is_replaced or any(self.dir.path.glob("member.damaged-*"))

    def is_force_spent(self) -> bool:
        return bool(markers.FORCED.read(self.dir))

    def spend_force(self) -> None:
        """Keep the --force-new-cluster in this member's settings from ever acting."""
        forcing.note_start(self.dir, has_flag=True)

    def rejoins_too_often(self) -> bool:
        return markers.is_too_often(markers.repairs(self.dir)["rejoin"].times_s)

    def count_rejoin(self, cause: str) -> None:
        """Record a rejoin. After a recovery it is no repair, and says nothing about the disk."""
        if markers.SUCCESSOR.path(self.dir).exists():
            markers.RETURNED.note(self.dir, "after a recovery")
        else:
            markers.record_repair(self.dir, "rejoin", cause)

    def has_rejoined(self) -> bool:
        return bool(markers.repairs(self.dir)["rejoin"].total or markers.RETURNED.read(self.dir))

    def agreement(self, name: str) -> str | None:
        """Return the text of an agreement to found a cluster, if it exists."""
        path = self.dir.path / name
        return path.read_text() if path.exists() else None

    def agree(self, name: str, text: str) -> None:
        write_file(self.dir.path / name, [text.encode()])

    def forget_agreements(self) -> None:
        """Delete the agreements, each before the snapshot that belongs to it."""
        for pattern in AGREEMENTS:
            for path in sorted(self.dir.path.glob(pattern), reverse=True):
                remove_file(path)

    def create(self, first: FirstList) -> None:
        """Create the log of a founder, or an empty log if `first` lists no members."""
        wal = (boot.create if first.members else boot.join)(self.dir, first).wal
        assert wal is not None
        wal.close()


def _applied_index(data: DataDir) -> int:
    """Return the index of the database that a start would use: the newer of the two."""
    own = index_in(data.backend) if data.backend.exists() and data.backend.stat().st_size else 0
    if data.has_other_database():
        with suppress(*faults.DAMAGE if own else ()):
            return max(own, index_in(data.bbolt))
    return own


def _is_any_of(entry: Entry, kinds: tuple[str, ...]) -> bool:
    request = request_of(entry)
    is_v3 = isinstance(request, raft_internal.InternalRaftRequest)
    return is_v3 and any(map(request.HasField, kinds))
