"""Writes and frees large files in steps.

A sync of the log waits for the file system's other work. One sync of a gigabyte would delay all
puts by a second, and so would freeing it.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import Final

from corum.common import system
from corum.common.values import MIB

SYNC_BYTES: Final = 4 * MIB
FREE_BYTES: Final = 16 * MIB


def write_synced(
    fd: int, produce: Callable[[int], None], sync: Callable[[int], None] = system.sync
) -> None:
    """Call `produce` with a pipe's descriptor, and copy its output to `fd`, syncing in steps."""
    from concurrent.futures import ThreadPoolExecutor

    source, sink = os.pipe()

    def produce_and_close() -> None:
        try:
            produce(sink)
        finally:
            os.close(sink)

    # The pipe closes first, which ends the producer if writing fails.
    with ThreadPoolExecutor(1) as pool, open(source, "rb") as pipe:
        produced = pool.submit(produce_and_close)
        with open(fd, "wb", closefd=False) as file:
            while data := pipe.read(SYNC_BYTES):
                file.write(data)
                file.flush()
                sync(fd)
    produced.result()


def free(fd: int) -> None:
    """Empty a file, unless it still has a name or is open elsewhere. Raises OSError."""
    found = os.fstat(fd)
    if found.st_nlink == 0 and system.is_only_opener(fd):
        for size in range(found.st_size - FREE_BYTES, 0, -FREE_BYTES):
            os.ftruncate(fd, size)
            system.sync(fd)
