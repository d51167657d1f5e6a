"""The program of `cluster.reaper`. It runs as a script, without `site`.

It reads process ids until its input ends. Then it kills those processes, and cleans up. Its
arguments are the cluster's folder, "delete" or "keep", and the folder that has the package `lmdb`.
"""

import glob
import os
import signal
import sys
import time
from contextlib import suppress

DELETE_ATTEMPTS = 20
DELETE_PAUSE_S = 0.05
EXIT_WAIT_S = 2.0

if sys.platform == "win32":
    import _winapi

    _TERMINATE_AND_WAIT = 0x10_0001

    class _Held:
        """A process, by a handle. Signal 0 would be Ctrl-C here."""

        def __init__(self, pid: int) -> None:
            self._handle = _winapi.OpenProcess(_TERMINATE_AND_WAIT, False, pid)

        def release_if_gone(self) -> bool:
            is_gone = _winapi.WaitForSingleObject(self._handle, 0) == _winapi.WAIT_OBJECT_0
            if is_gone:
                _winapi.CloseHandle(self._handle)
            return is_gone

        def kill(self) -> None:
            _winapi.TerminateProcess(self._handle, 1)

else:

    class _Held:
        """A process. A descriptor cannot come to mean another process, as a number can."""

        def __init__(self, pid: int) -> None:
            self._pid = pid
            self._fd: int | None = None
            if sys.platform == "linux" and hasattr(os, "pidfd_open"):
                self._fd = os.pidfd_open(pid)

        def _send(self, number: int) -> None:
            if sys.platform == "linux" and self._fd is not None:
                signal.pidfd_send_signal(self._fd, number)
            else:
                os.kill(self._pid, number)

        def release_if_gone(self) -> bool:
            try:
                self._send(0)
            except OSError:
                if self._fd is not None:
                    os.close(self._fd)
                return True
            return False

        def kill(self) -> None:
            self._send(signal.SIGKILL)


def _await_exits(held: list[_Held]) -> None:
    end_s = time.monotonic() + EXIT_WAIT_S
    while (held := [one for one in held if not one.release_if_gone()]) and time.monotonic() < end_s:
        time.sleep(DELETE_PAUSE_S)


def _release_locks(folder: str, packages: str) -> None:
    """Open and close each database, because its last user removes LMDB's named semaphores.

    macOS would keep those of a killed member until its next boot, and has only 10,000.
    """
    sys.path.append(packages)
    for lock in glob.glob("*/data/member/snap/*-lock", root_dir=folder):
        with suppress(Exception):  # a damaged database must not keep the folder from being deleted
            import lmdb

            database = os.path.join(folder, lock.removesuffix("-lock"))
            lmdb.open(database, subdir=False, readonly=True, create=False).close()


def _delete(folder: str) -> None:
    import shutil

    for _ in range(DELETE_ATTEMPTS):  # until the processes have closed their files
        shutil.rmtree(folder, ignore_errors=True)
        if not os.path.exists(folder):
            return
        time.sleep(DELETE_PAUSE_S)


def main(folder: str, fate: str, packages: str) -> None:
    held: list[_Held] = []
    for line in sys.stdin:
        held = [process for process in held if not process.release_if_gone()]
        with suppress(OSError):
            held.append(_Held(int(line)))
    for process in held:
        with suppress(OSError):
            process.kill()
    if sys.platform != "win32":
        _await_exits(held)
        _release_locks(folder, packages)
    if fate == "delete":
        _delete(folder)


if __name__ == "__main__":
    main(*sys.argv[1:])
