"""Examines a stopped member's data directory, and sets damaged files aside."""

from __future__ import annotations

import faulthandler
import os
import pickle
import resource
import signal
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, Literal

from corum.backend import BackendCorrupt, schema
from corum.backend.bbolt_format import BboltError
from corum.backend.lmdb_read import check_rows
from corum.common.values import value
from corum.daemon import notes
from corum.daemon.boot import has_lost_entries
from corum.daemon.received_databases import whole_of
from corum.datadir.stopped import consistent_index, open_backend, read_log
from corum.membership.bootstrap import FIRST_TERM
from corum.membership.members import Member
from corum.wal import DataDir, SnapshotFiles, SnapshotNotFound, WalCorrupt, WalFilesMissing
from corum.wal.codec import decode_metadata
from corum.wal.snapshot_files import sync_directory

SET_ASIDE: Final = ".damaged-"
ROWS_CHECKED: Final = 200_000
"""Rows read from each bucket: reading all of a large database would delay every start."""
DAMAGE: Final = (WalCorrupt, WalFilesMissing, SnapshotNotFound, BackendCorrupt, BboltError)
CRASHES: Final = (signal.SIGBUS, signal.SIGSEGV, signal.SIGABRT, signal.SIGFPE)


@value
class Examined:
    state: Literal["empty", "good", "doubtful", "damaged"]
    """Doubtful data is readable, but its log has lost entries that the member has acknowledged."""
    reason: str = ""
    member_id: int = 0
    is_alone: bool = False
    """Whether the data lists this member as the only voter. Set only for doubtful data."""
    cluster_id: int = 0
    is_blank: bool = False
    """Whether the log holds nothing from a leader yet."""


def examine(data: DataDir) -> Examined:
    """Examine a locked directory. Raises OSError if it cannot be read, which is not damage.

    A child process reads the files, because a damaged memory-mapped database can crash its reader.
    Call this before any thread is started.
    """
    reader, writer = os.pipe()
    if (child := os.fork()) == 0:
        try:
            data.unlock()  # closes only this process's copy of the descriptor
            resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
            faulthandler.disable()
            os.write(writer, pickle.dumps(_result(data)))
        finally:
            os._exit(0)
    os.close(writer)
    with open(reader, "rb") as pipe:
        answer = pipe.read()
    status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    if -status in CRASHES:
        return Examined("damaged", f"reading {data.backend}: {signal.strsignal(-status)}")
    result = pickle.loads(answer) if answer else f"the check ended with status {status}"
    if not isinstance(result, Examined):
        raise OSError(f"cannot examine {data.path}: {result}")
    return result


def _result(data: DataDir) -> Examined | str:
    try:
        return _read(data)
    except DAMAGE as error:
        return Examined("damaged", str(error))
    except Exception as error:
        return str(error) or repr(error)


def _read(data: DataDir) -> Examined:
    if not data.has_wal():
        if _read_backend(data) or any(data.snap.glob("*.snap")):
            return Examined("damaged", f"{data.wal} holds no log")
        return Examined("empty")
    log = read_log(data)
    member, cluster = decode_metadata(log.replay.metadata or b"")
    if not member:
        return Examined("damaged", f"the log in {data.wal} names no member")
    applied = _read_backend(data)
    first = log.snapshot.index if log.snapshot else 0
    newer = (whole_of(data.backend, first), SnapshotFiles(data.snap).database_path(first))
    if applied < first and not any(path.exists() for path in (*newer, data.bbolt)):
        return Examined("damaged", f"{data.backend} is missing or older than the log's snapshot")
    entries = log.replay.entries
    is_blank = not first and (not entries or entries[-1].term <= FIRST_TERM)
    if lost := notes.LOST.read(data):
        return Examined("damaged" if is_blank else "doubtful", lost, member)
    last = entries[-1].index if entries else first
    # A database of Go etcd that is not imported yet is exempt too.
    if not data.bbolt.exists() and has_lost_entries(data, last, applied):
        reason = f"the log ends at entry {last}, but the database holds entry {applied}"
        return Examined("doubtful", reason, member, _voters(data) == [member])
    return Examined("good", member_id=member, cluster_id=cluster, is_blank=is_blank)


def _read_backend(data: DataDir) -> int:
    """Return the index of the last applied entry."""
    path = data.backend if data.backend.exists() else data.bbolt
    if not path.exists() or path.stat().st_size == 0:
        return 0
    if path == data.backend:
        check_rows(path, ROWS_CHECKED)
    with open_backend(data) as saved:
        return consistent_index(saved)


def _voters(data: DataDir) -> list[int]:
    with open_backend(data) as saved:
        found = (bucket for bucket in saved.buckets() if bucket.name == schema.MEMBERS.encode())
        rows = [row for bucket in found for batch in bucket.scan() for _, row in batch]
        return [member.id for member in map(Member.from_json, rows) if not member.is_learner]


def set_aside(data: DataDir) -> Path:
    """Rename the member's files, lock a new empty directory, and return the files' new place."""
    suffix = f"{SET_ASIDE}{datetime.now(UTC):%Y%m%dT%H%M%S.%f}"
    # Move a separate WAL first, so that after a crash the remaining files still count as damaged.
    is_separate = data.wal.exists() and not data.wal.is_relative_to(data.member)
    for folder in (data.wal, data.member) if is_separate else (data.member,):
        folder.rename(f"{folder}{suffix}")
        sync_directory(folder.parent)
    data.unlock()
    data.create()
    data.lock()
    return Path(f"{data.member}{suffix}")


def was_set_aside(data: DataDir) -> bool:
    """Whether files were set aside here, which proves that a cluster has existed."""
    return any(data.path.glob(f"{data.member.name}{SET_ASIDE}*"))
