"""The folder `recovery`, in which `corum recover` prepares a member's next data.

The data counts once the file `recovery.ready` exists. From then on, the process that holds the
data directory's lock puts it in place: `corum recover`, or a `corum member run` that was waiting.
"""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Final

from corum.common.files import remove_file, sync_directory, write_file
from corum.datadir import markers
from corum.membership.lineage import Successor
from corum.repair.local_data import LocalData
from corum.wal import DataDir

FOLDER: Final = "recovery"


class Staging:
    """Methods raise OSError."""

    def __init__(self, data: DataDir) -> None:
        self._data = data
        self.folder = data.path / FOLDER
        is_separate = not data.wal.is_relative_to(data.member)
        # A rename cannot move the log to another disk.
        self.new = DataDir(self.folder, Path(f"{data.wal}.{FOLDER}") if is_separate else None)
        self._ready = data.path / f"{FOLDER}.ready"

    def is_ready(self) -> bool:
        return self._ready.exists()

    def clear(self) -> None:
        remove_file(self._ready)
        for folder in (self.new.wal, self.folder):
            if folder.exists():
                shutil.rmtree(folder)

    def commit(self, successor: Successor) -> None:
        """Make the prepared data the directory's future. The old data no longer starts."""
        markers.save_successor(self._data, successor)
        write_file(self._ready, [])

    def install(self, local: LocalData) -> str:
        """Put ready data in place, and return where the old files went. A kill does no harm."""
        data, aside = self._data, ""
        if self.new.snap.exists() and local.has_files():
            aside = local.set_aside("replaced")
        for new, place in ((self.new.snap, data.snap), (self.new.wal, data.wal)):
            if new.exists():
                new.rename(place)
                sync_directory(place.parent)
        self.clear()
        return aside
