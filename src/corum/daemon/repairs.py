"""Checks a database after a sign of damage, and keeps the record of a member's repairs.

The record is the file `repairs` beside the folder `member`, which a repair may replace.
"""

from __future__ import annotations

import json
import time
from dataclasses import asdict
from typing import Final, Literal, get_args

from corum.backend import BackendCorrupt, BackendError, schema
from corum.backend.saved import is_bbolt
from corum.common.files import write_file
from corum.common.values import NS_PER_S, value
from corum.daemon import notes
from corum.mvcc.index import INDEXED_KEY
from corum.mvcc.revision import stored_key
from corum.telemetry.logger import Logger
from corum.telemetry.metrics import Metrics
from corum.wal import DataDir

Kind = Literal["check", "index", "rejoin", "restore"]
"""A "check" is a sign of damage after which no damage was found."""

RECORD: Final = "repairs"
TIMES_MAX: Final = 3
WINDOW_S: Final = 3_600
"""A member restarts itself, or rejoins, at most `TIMES_MAX` times within this time."""


@value
class Repairs:
    """The repairs of one kind."""

    total: int = 0
    times_s: tuple[int, ...] = ()
    """When the last `TIMES_MAX` happened."""
    detail: str = ""
    """The cause of the last one. For a restore, the id of the new cluster."""


def read(data: DataDir) -> dict[Kind, Repairs]:
    """Return the record, which counts as empty if it is missing or damaged."""
    kinds: tuple[Kind, ...] = get_args(Kind)
    try:
        saved = json.loads((data.path / RECORD).read_bytes())
        return {
            kind: Repairs(int(one["total"]), tuple(map(int, one["times_s"])), str(one["detail"]))
            for kind in kinds
            for one in [saved[kind]]
        }
    except (OSError, ValueError, KeyError, TypeError):
        return dict.fromkeys(kinds, Repairs())


def record(data: DataDir, kind: Kind, detail: str) -> None:
    """Count a repair. Raises OSError."""
    every = read(data)
    times_s = (*every[kind].times_s, time.time_ns() // NS_PER_S)[-TIMES_MAX:]
    every[kind] = Repairs(every[kind].total + 1, times_s, detail)
    text = json.dumps({name: asdict(one) for name, one in every.items()})
    write_file(data.path / RECORD, [text.encode()])


def is_too_often(times_s: tuple[int, ...]) -> bool:
    """Whether one more repair after those at these times would be a loop."""
    return sum(abs(time.time() - then_s) < WINDOW_S for then_s in times_s) >= TIMES_MAX


def publish(data: DataDir, metrics: Metrics) -> None:
    """Show the record in a starting member's metrics."""
    for kind, repairs in read(data).items():
        metrics.repairs.total.labels(kind).add(repairs.total)
        metrics.repairs.last_timestamp_seconds.labels(kind).set(max(repairs.times_s, default=0))


def check_database(data: DataDir, logger: Logger) -> None:
    """Read all of the database in a locked directory, and rebuild it if only its index or
    compacted revisions are damaged. Raises BackendError, BboltError, OSError."""
    from corum.backend.lmdb_read import check_database as check_file
    from corum.datadir.database import check_rows, repair_index

    if not data.backend.exists() or not data.backend.stat().st_size or is_bbolt(data.backend):
        if data.bbolt.exists() and data.bbolt.stat().st_size:
            check_rows(data.bbolt)  # the start imports it
        return  # the log shows whether there should be a database
    try:
        check_file(data.backend)
    except BackendCorrupt as error:
        if error.is_index_only:
            logger("warn", "the index is damaged: rebuilding it", error=str(error))
            repair_index(data)
        elif _drops_damage(data):
            logger(
                "warn",
                "rebuilt the database: the damage hit nothing that is needed",
                error=str(error),
            )
        else:
            raise
        record(data, "index", str(error))
        notes.DAMAGED.remove(data)


def _drops_damage(data: DataDir) -> bool:
    from corum.datadir.database import drop_harmless_damage

    try:
        return drop_harmless_damage(data)
    except BackendError:  # the file is beyond this repair, or the disk has no space for it
        return False


def check_for_start(data: DataDir, logger: Logger) -> BackendCorrupt | None:
    """Like `check_database`, but returns damage in a table, with which a member can still run."""
    try:
        check_database(data, logger)
    except BackendCorrupt as error:
        if error.path != data.backend or not is_usable(data):
            raise
        return BackendCorrupt(error.path, error.cause)
    return None


def is_usable(data: DataDir) -> bool:
    """Whether all of the database that a start reads is intact. Raises OSError."""
    from corum.backend.lmdb_checksums import Checksums

    try:
        file = Checksums(data.backend)
        file.load(file.meta)
        file.check_free_list()
        file.check_all_but(schema.KEY, schema.CURRENT, schema.HISTORY, schema.DEAD)
        keys = file.table(schema.KEY)
        keys.last()
        indexed = schema.from_u64(file.table(schema.INDEX_META).get(INDEXED_KEY))
        keys.values(stored_key(indexed + 1, 0), None, keys.entries() + 1)
    except BackendCorrupt:
        return False
    return True


def found_intact(data: DataDir, logger: Logger) -> None:
    """Delete the note of damage, if any, after database and log have passed. Raises OSError."""
    if sign := notes.DAMAGED.read(data):
        logger("warn", "the last failure was not caused by the files on disk", error=sign)
        notes.DAMAGED.remove(data)
        record(data, "check", sign)
