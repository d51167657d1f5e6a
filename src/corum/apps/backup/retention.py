"""Deletes the files that are not needed to restore any point within the retention period."""

from __future__ import annotations

import re
from itertools import chain, islice, takewhile
from typing import Final

from corum.apps.backup.errors import Damaged
from corum.apps.backup.log import Header, Log, Snapshot, log_name
from corum.apps.backup.snapshots import SNAPSHOT_NAME

_DELETIONS_PER_CALL: Final = 1_000
_NUMBER: Final = re.compile(r"\d{12}")  # in the name of a log file or a snapshot


def oldest_needed(log: Log, newest: Header, cutoff_ns: int) -> Snapshot | None:
    """Return the snapshot that a restore to `cutoff_ns` starts from, if older files can be deleted.

    Raises Damaged if that snapshot cannot be read: then the older ones are still needed.
    """
    header = log.search(newest.oldest, newest.sequence, lambda found: found.time_ns <= cutoff_ns)
    if header is None:
        return None
    if header.snapshot.sequence > newest.oldest:
        log.check(header.snapshot.name)
    return header.snapshot


def delete_before(log: Log, kept: Snapshot) -> None:
    """Delete older snapshots and the log files that lead up to `kept`."""
    snapshots = (
        name
        for name in log.store.names("snapshots")
        if (found := SNAPSHOT_NAME.fullmatch(name)) and int(found[1]) < kept.replay_from
    )
    sequences = takewhile(lambda sequence: sequence < kept.replay_from, log.sequences())
    names = chain(snapshots, map(log_name, sequences))
    while batch := list(islice(names, _DELETIONS_PER_CALL)):
        log.store.delete(batch)


def first_kept(log: Log) -> int:
    """Return the number of the oldest log file that retention keeps; 0 if it is unknown."""
    try:
        return log.header(log.head().oldest).snapshot.replay_from
    except Damaged:
        return 0


def has_expired(log: Log, name: str) -> bool:
    found = _NUMBER.search(name)
    return found is not None and int(found[0]) < first_kept(log)
