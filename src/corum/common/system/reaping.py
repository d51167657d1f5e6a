"""The program of `cluster.reaper`. It runs as a script, with only the standard library.

It reads process ids until its input ends. Then it kills those processes, and deletes the folder
that its argument names, if any.
"""

import os
import signal
import sys
import time
from contextlib import suppress

DELETE_ATTEMPTS = 20
DELETE_PAUSE_S = 0.05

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


def _delete(folder: str) -> None:
    import shutil

    for _ in range(DELETE_ATTEMPTS):  # until the processes have closed their files
        shutil.rmtree(folder, ignore_errors=True)
        if not os.path.exists(folder):
            return
        time.sleep(DELETE_PAUSE_S)


def main() -> None:
    held: list[_Held] = []
    for line in sys.stdin:
        held = [process for process in held if not process.release_if_gone()]
        with suppress(OSError):
            held.append(_Held(int(line)))
    for process in held:
        with suppress(OSError):
            process.kill()
    for folder in sys.argv[1:]:
        _delete(folder)


if __name__ == "__main__":
    main()
