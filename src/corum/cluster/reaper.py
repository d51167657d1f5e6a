"""A watchdog process that kills the members when their parent process exits.

The reaper reads the members' pids from a pipe whose write end only the parent holds. The pipe
closes when the parent exits, even by SIGKILL, and the reaper then kills the members.
"""

from __future__ import annotations

import contextlib
import subprocess
import sys
from pathlib import Path
from typing import Final

from corum.client import forks

_PROGRAM: Final = """
import os, signal, sys

class Held:  # a descriptor cannot come to mean another process, as a number can
    def __init__(self, pid):
        self.pid = pid
        self.handle = os.pidfd_open(pid) if hasattr(os, "pidfd_open") else None

    def send(self, number):
        try:
            if self.handle is None:
                os.kill(self.pid, number)
            else:
                signal.pidfd_send_signal(self.handle, number)
        except OSError:
            if self.handle is not None:
                os.close(self.handle)
            return False
        return True

held = []
for line in sys.stdin:
    held = [one for one in held if one.send(0)]
    try:
        held.append(Held(int(line)))
    except OSError:
        continue
for one in held:
    one.send(signal.SIGKILL)
if len(sys.argv) > 1:
    import shutil, time
    for _ in range(20):  # until the members have let go of it
        shutil.rmtree(sys.argv[1], ignore_errors=True)
        if not os.path.exists(sys.argv[1]):
            break
        time.sleep(0.05)
"""
STOP_TIMEOUT_S: Final = 10.0


class Reaper:
    """Kills the registered processes when this process exits, and optionally removes a folder."""

    def __init__(self, folder: Path | None) -> None:
        self._process = subprocess.Popen(
            [sys.executable, "-I", "-S", "-c", _PROGRAM, *([str(folder)] if folder else [])],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,  # terminal signals must not kill the reaper
        )
        forks.register(self)

    def watch(self, pid: int) -> None:
        """Register `pid` to be killed when the current process exits."""
        assert self._process.stdin is not None, "a pipe was asked for"
        with contextlib.suppress(OSError):  # the reaper was killed
            self._process.stdin.write(b"%d\n" % pid)
            self._process.stdin.flush()

    def forked(self) -> None:
        """Close the pipe in a forked child, which would otherwise keep the reaper waiting."""
        if self._process.stdin is not None:
            self._process.stdin.close()

    def close(self) -> None:
        """End the reaper and all registered processes. Idempotent."""
        if self._process.stdin is not None:
            with contextlib.suppress(OSError):
                self._process.stdin.close()
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._process.wait(STOP_TIMEOUT_S)
