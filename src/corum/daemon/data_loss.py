"""Records in the data directory that this member has lost acknowledged entries.

Only the other members can detect the loss, because an old copy of a data directory looks intact.
The marker file tells the next `corum member run` about it.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from corum.wal import DataDir
from corum.wal.snapshot_files import sync_directory

NOTE: Final = "data-lost"


def record(data: DataDir, error: BaseException) -> None:
    """Write the note if the disk allows it."""
    with suppress(OSError):
        (data.member / NOTE).write_text(f"{error}\n")
        sync_directory(data.member)


def recorded(data: DataDir) -> str:
    """Return the error in the note, or "" if there is no note. Raises OSError."""
    try:
        return (data.member / NOTE).read_text(errors="replace").strip() or "data was lost"
    except FileNotFoundError:
        return ""


def forget(data: DataDir) -> None:
    """Delete the note, because the member has caught up with a leader."""
    with suppress(OSError):
        (data.member / NOTE).unlink()
