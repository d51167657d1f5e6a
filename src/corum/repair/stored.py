"""Finds out how far the files of a stopped member reach. Nothing here writes."""

from __future__ import annotations

import struct
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from corum.backend import BackendError, schema
from corum.backend.bbolt import BboltError
from corum.backend.saved import Saved, index_in, open_saved, value_in
from corum.common.values import MIB, value
from corum.daemon.received_databases import whole_of
from corum.daemon.standing import (
    IS_CORRUPT,
    Standing,
    changed_ns,
    count_writes,
    created_ns,
    has_v2_keys,
)
from corum.datadir import markers
from corum.datadir.database import check_rows
from corum.datadir.stopped import Log, applied_term, consistent_index, current_v2_store, read_log
from corum.membership.lineage import Lineage
from corum.membership.members import Member
from corum.mvcc.revision import main_of
from corum.pb.codec.records import alarm_bytes
from corum.server.core.space import CORRUPT
from corum.wal import DataDir, SnapshotFiles, WalError
from corum.wal.replay import ids_in

ALWAYS_CHECKED_BYTES: Final = 64 * MIB
"""A larger database is read completely only after a sign of damage, to keep starts quick."""
UNREADABLE: Final = (BackendError, BboltError, WalError, ValueError, KeyError, struct.error)


@value
class Stored:
    """A member's files, as far as they can be read."""

    standing: Standing
    database: Path | None = None
    applied: int = 0
    """The last entry in the database."""
    log: Log | None = None
    """None unless it continues the database."""
    is_damaged: bool = False
    """Whether rows of the database may be unreadable."""


def read(data: DataDir, name: str) -> Stored:
    """Raises OSError. Damage becomes the standing's `fault`."""
    member, cluster = ids_in(data.wal)
    standing = Standing(name, "stopped", cluster, member, created_ns=created_ns(data.backend))
    log, faults = None, [markers.LOST.read(data)]
    try:
        log = read_log(data) if data.has_wal() else None
    except UNREADABLE as error:
        faults.append(str(error))
    try:
        database = _newest_database(data, log)
        if database is None and log is None:
            return Stored(replace(standing, fault=next(filter(None, faults), "")))
        standing, applied = replace(standing, revision=1), 0
        if database is not None:
            with open_saved(database) as saved:
                standing, applied = _with_database(standing, saved), consistent_index(saved)
            standing = replace(standing, time_ns=changed_ns(database))
        first = log.snapshot.index if log and log.snapshot else 0
        if log is None or not first <= applied <= first + len(log.replay.entries):
            log = None
            faults.append("its log and its database do not match")
        else:
            standing = _with_log(standing, log, applied)
            if standing.unapplied:  # the database does not show when these writes arrived
                times_ns = map(changed_ns, data.wal.glob("*.wal"))
                standing = replace(standing, time_ns=max(standing.time_ns, *times_ns))
    except UNREADABLE as error:
        return Stored(replace(standing, fault=str(error)), is_damaged=True)
    damage = _damage(data, database) if database else ""
    fault = next(filter(None, (damage, *faults)), standing.fault)
    return Stored(replace(standing, fault=fault), database, applied, log, bool(damage))


def _damage(data: DataDir, database: Path) -> str:
    """Read all rows if a start would, and return the first error."""
    try:
        if markers.DAMAGED.read(data) or database.stat().st_size <= ALWAYS_CHECKED_BYTES:
            check_rows(database)
    except UNREADABLE as error:
        return str(error)
    return ""


def _newest_database(data: DataDir, log: Log | None) -> Path | None:
    """Return the database that a start would use."""
    own = [data.backend, data.bbolt] if data.has_other_database() else [data.backend]
    own = [path for path in own if path.exists() and path.stat().st_size]
    newest = own[0] if own else None
    if len(own) > 1:
        with suppress(*UNREADABLE):
            newest = max(own, key=index_in)
    first = log.snapshot.index if log and log.snapshot else 0
    if first and (newest is None or index_in(newest) < first):
        received = (whole_of(data.backend, first), SnapshotFiles(data.snap).database_path(first))
        return next((path for path in received if path.exists()), newest)
    return newest


def revision_in(saved: Saved) -> int:
    """Return a database's revision. A compaction may have removed its last row."""
    marks = (schema.SCHEDULED_COMPACT, schema.FINISHED_COMPACT)
    rows = (value_in(saved, schema.META, mark) for mark in marks)
    return max(1, last_change_in(saved), *(main_of(row) for row in rows if row))


def last_change_in(saved: Saved) -> int:
    """Return the revision of a database's last row, or 0."""
    keys = (one for one in saved.buckets() if one.name == schema.KEY.encode())
    return max((main_of(row[0]) for one in keys if (row := one.last())), default=0)


def lineage_in(saved: Saved) -> Lineage:
    return Lineage.decode(value_in(saved, schema.META, schema.REPLACES))


def rows_in(saved: Saved, bucket: str) -> dict[bytes, bytes]:
    """Return all rows of a small bucket."""
    found = (one for one in saved.buckets() if one.name == bucket.encode())
    return {key: row for one in found for batch in one.scan() for key, row in batch}


def members_in(saved: Saved) -> list[Member]:
    return [Member.from_json(row) for row in rows_in(saved, schema.MEMBERS).values()]


def _with_database(standing: Standing, saved: Saved) -> Standing:
    alarm = value_in(saved, schema.ALARM, alarm_bytes(standing.member, CORRUPT))
    return replace(
        standing,
        revision=revision_in(saved),
        term=applied_term(saved),
        index=consistent_index(saved),
        fault="" if alarm is None else IS_CORRUPT,
        lineage=lineage_in(saved),
        members=tuple(members_in(saved)),
        removed=tuple(int(key, 16) for key in rows_in(saved, schema.MEMBERS_REMOVED)),
    )


def _with_log(standing: Standing, log: Log, applied: int) -> Standing:
    entries = log.replay.entries
    end = entries[-1] if entries else log.snapshot
    return replace(
        standing,
        unapplied=count_writes([entry for entry in entries if entry.index > applied]),
        term=end.term if end else 0,
        index=end.index if end else 0,
        has_v2_keys=has_v2_keys(current_v2_store(log, end.index if end else 0)),
    )
