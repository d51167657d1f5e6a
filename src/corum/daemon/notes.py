"""The files in which a member tells its next start what is wrong with its data, or what it is."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Final

from corum.backend.backend import SCRUB_START, ScrubPlace
from corum.common.files import remove_file, sync_directory, write_file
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
