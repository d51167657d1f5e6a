"""The file of the audit log: JSON lines, written by a thread of its own.

A slow or full disk loses lines but never blocks the member. When the file was renamed or deleted
(as logrotate does), the next lines begin a new one. At most `QUEUE_MAX` lines are queued.
"""

from __future__ import annotations

import json
import os
import threading
import time
from contextlib import suppress
from queue import Empty, Full, Queue
from typing import Final

QUEUE_MAX: Final = 20_000
GATHER_S: Final = 0.05
"""How long lines are batched. Waking the thread for each line would slow the loop."""
CLOSE_S: Final = 5.0
"""How long a stopping member waits for its last lines to be written."""
FLAGS: Final = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC
MODE: Final = 0o600

Record = dict[str, object]


class AuditFile:
    """Writes audit records in the background. Only the member's loop may call `write`."""

    def __init__(self, path: str) -> None:
        """Open the file and start the writer thread. Raises OSError if the path is not writable."""
        self._path = path
        self._fd = os.open(path, FLAGS, MODE)
        self._queue: Queue[Record | None] = Queue(QUEUE_MAX)
        self._overflowed = self._failed = 0
        self._is_torn = False
        """The file ends in the middle of a line."""
        self._thread = threading.Thread(target=self._work, name="audit", daemon=True)
        self._thread.start()

    @property
    def lost(self) -> int:
        """The number of records dropped because the queue was full or a write failed."""
        return self._overflowed + self._failed

    def write(self, record: Record) -> None:
        """Queue a line, or drop it if the queue is full."""
        try:
            self._queue.put_nowait(record)
        except Full:
            self._overflowed += 1

    def close(self) -> None:
        """Write the queued records, within a time limit."""
        with suppress(Full):
            self._queue.put(None, timeout=CLOSE_S)
            self._thread.join(CLOSE_S)

    def _work(self) -> None:
        while (first := self._queue.get()) is not None:
            batch = [first]
            time.sleep(GATHER_S)
            with suppress(Empty):
                while len(batch) < QUEUE_MAX:
                    record = self._queue.get_nowait()
                    if record is None:
                        self._write(batch)
                        return
                    batch.append(record)
            self._write(batch)

    def _write(self, batch: list[Record]) -> None:
        text = "".join([json.dumps(record, ensure_ascii=False) + "\n" for record in batch])
        data = text.encode("utf-8", "backslashreplace")
        written = 0
        try:
            self._follow_path()
            if self._is_torn:
                os.write(self._fd, b"\n")
                self._is_torn = False
            while written < len(data):
                written += os.write(self._fd, data[written:])
        except OSError:
            there = data[:written]
            self._failed += len(batch) - there.count(b"\n")
            self._is_torn = self._is_torn or (not there.endswith(b"\n") and written > 0)

    def _follow_path(self) -> None:
        """Reopen the path if the file was renamed or deleted."""
        try:
            named, mine = os.stat(self._path), os.fstat(self._fd)
            if (named.st_dev, named.st_ino) == (mine.st_dev, mine.st_ino):
                return
        except FileNotFoundError:
            pass
        new = os.open(self._path, FLAGS, MODE)
        os.close(self._fd)
        self._fd, self._is_torn = new, False
