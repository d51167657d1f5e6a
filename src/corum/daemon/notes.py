"""The files in which a member tells its next start what it is, and of damage and repairs."""

from __future__ import annotations

import json
import time
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import Final, Literal, get_args

from corum.backend.backend import SCRUB_START, ScrubPlace
from corum.common.files import remove_file, sync_directory, write_file
from corum.common.values import NS_PER_S, value
from corum.telemetry.metrics import Metrics
from corum.wal import DataDir


class Note:
    """A file in the folder `member` that holds the text of an error."""

    def __init__(self, name: str) -> None:
        self._name = name

    def path(self, data: DataDir) -> Path:
        return data.member / self._name

    def write(self, data: DataDir, error: object) -> None:
        """Write the note if the disk allows it. A full disk may still take an empty file."""
        with suppress(OSError):
            self.path(data).touch(0o600)
            sync_directory(data.member)
            write_file(self.path(data), [f"{error}\n".encode(errors="replace")])

    def read(self, data: DataDir) -> str:
        """Return the error in the note, or "" if there is no note. Raises OSError."""
        try:
            return self.path(data).read_text(errors="replace").strip() or self._name
        except FileNotFoundError:
            return ""

    def remove(self, data: DataDir) -> None:
        """Raises OSError."""
        remove_file(self.path(data))


def scrub_place(data: DataDir) -> ScrubPlace:
    """Return where the last process left its scrub. Any place is safe, so errors are ignored."""
    with suppress(OSError, ValueError):
        table, key = _SCRUB.read(data).rsplit(":", 1)
        return table, bytes.fromhex(key)
    return SCRUB_START


def save_scrub_place(data: DataDir, place: ScrubPlace) -> None:
    _SCRUB.write(data, f"{place[0]}:{place[1].hex()}")


def v2_learners(data: DataDir) -> frozenset[int]:
    """Return the learners known to take v2 requests. Knowing none is safe, so errors give none."""
    with suppress(OSError, ValueError):
        return frozenset(int(member, 16) for member in _V2_LEARNERS.read(data).split())
    return frozenset()


def save_v2_learners(data: DataDir, learners: frozenset[int]) -> None:
    _V2_LEARNERS.write(data, " ".join(f"{member:x}" for member in sorted(learners)))


_SCRUB: Final = Note("scrub")
_V2_LEARNERS: Final = Note("v2-learners")
LOST: Final = Note("data-lost")
"""The member has lost acknowledged entries, and must never vote again under its id. Only other
members can detect that, because an old copy of a data directory looks intact."""
DAMAGED: Final = Note("damaged")
"""The member has failed in a way that damaged files could explain. So could a bug: the note only
causes a full check."""
RETURNED: Final = Note("returned")
"""`corum member run` has joined a recovered cluster here, and must have this member promoted."""
REPLICA: Final = Note("read-replica")
"""`corum member run` has started a read replica here. A forgotten flag must not make it a voter."""


RepairKind = Literal["check", "index", "rejoin", "restore"]
"""A "check" is a sign of damage after which no damage was found."""

REPAIRS: Final = "repairs"
"""The record of repairs: a file beside the folder `member`, which a repair may replace."""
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


def repairs(data: DataDir) -> dict[RepairKind, Repairs]:
    """Return the record of repairs, which counts as empty if it is missing or damaged."""
    kinds: tuple[RepairKind, ...] = get_args(RepairKind)
    try:
        saved = json.loads((data.path / REPAIRS).read_bytes())
        return {
            kind: Repairs(int(one["total"]), tuple(map(int, one["times_s"])), str(one["detail"]))
            for kind in kinds
            for one in [saved[kind]]
        }
    except (OSError, ValueError, KeyError, TypeError):
        return dict.fromkeys(kinds, Repairs())


def record_repair(data: DataDir, kind: RepairKind, detail: str) -> None:
    """Count a repair. Raises OSError."""
    every = repairs(data)
    times_s = (*every[kind].times_s, time.time_ns() // NS_PER_S)[-TIMES_MAX:]
    every[kind] = Repairs(every[kind].total + 1, times_s, detail)
    text = json.dumps({name: asdict(one) for name, one in every.items()})
    write_file(data.path / REPAIRS, [text.encode()])


def is_too_often(times_s: tuple[int, ...]) -> bool:
    """Whether one more repair after those at these times would be a loop."""
    return sum(abs(time.time() - then_s) < WINDOW_S for then_s in times_s) >= TIMES_MAX


def publish_repairs(data: DataDir, metrics: Metrics) -> None:
    """Show the record in a starting member's metrics."""
    for kind, done in repairs(data).items():
        metrics.repairs.total.labels(kind).add(done.total)
        metrics.repairs.last_timestamp_seconds.labels(kind).set(max(done.times_s, default=0))
