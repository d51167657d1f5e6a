"""Keeps a clone of a machine from saving to the original's store.

A home on other hardware has moved, or was cloned. It counts as a clone once it has seen an agent
outside its own cluster write to the store. It then never takes over, also if that agent stops.
"""

from __future__ import annotations

import time
from contextlib import suppress
from typing import Final

import msgspec

from corum.apps.backup.frames import read_key
from corum.apps.backup.log import Log
from corum.apps.backup.stores import open_store
from corum.client.sockets import connect_error
from corum.common.files import write_file
from corum.common.hardware import hardware_id, is_same_hardware
from corum.common.values import value
from corum.home import contents, layout
from corum.home.layout import Home, Refused
from corum.home.roster import BACKUP_METRICS, Roster

WATCH_S: Final = 20
"""Within this time an idle agent writes a file, or a standby agent takes over."""


@value
class _Record:
    hardware: str
    foreign_store: str = ""
    """The store in which this home has seen the writes of its original."""


def require_original(home: Home) -> None:
    """Return if the backup agent may start. Raises Refused, BackupError, OSError."""
    present = hardware_id()
    record = _Record(present)
    with suppress(msgspec.DecodeError, ValueError):
        record = msgspec.json.decode(home.read(layout.HARDWARE) or b"", type=_Record)
    if not is_same_hardware(record.hardware, present):
        roster = contents.own_roster(home)
        writer = _writer(
            Log(open_store(roster.store, create=True), read_key(home.path / layout.BACKUP_KEY))
        )
        is_clone = record.foreign_store == roster.store
        if writer:
            is_clone = not _is_own_cluster(home, roster, writer)
        if is_clone:
            _save(home, _Record(record.hardware, roster.store))
            raise Refused(
                "this home is on other hardware, and its original has since saved to the store: "
                f"stop this clone. If it is none, delete {home.file(layout.HARDWARE)}"
            )
    _save(home, _Record(present))


def _save(home: Home, record: _Record) -> None:
    """`Home.write` may change the process's user, also for the other threads."""
    if (content := msgspec.json.encode(record)) != home.read(layout.HARDWARE):
        with suppress(OSError):  # a full disk must not stop the backup
            write_file(home.path / layout.HARDWARE, [content])


def _writer(log: Log) -> tuple[str, ...]:
    """Return the addresses of the member whose agent writes to the store, if one does."""
    end = log.end()
    for _ in range(WATCH_S if end else 0):
        time.sleep(1)
        if (newest := log.newest()) and newest.sequence > end:
            return newest.endpoints
    return ()


def _is_own_cluster(home: Home, roster: Roster, writer: tuple[str, ...]) -> bool:
    """Where a whole cluster was cloned, no agent has started, so none answers."""
    own = contents.own_machine(home, roster)
    for place in (machine.place for machine in roster.machines if machine is not own):
        if f"{place.host}:{place.port}" in writer:
            return not connect_error(place.url("http", BACKUP_METRICS))
    return False
