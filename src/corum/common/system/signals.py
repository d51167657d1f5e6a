"""How this process learns that it should stop, and how it then ends."""

from __future__ import annotations

import os
import signal
import sys
import threading
from typing import Final

SIGNALLED: Final = 128
"""As in a shell, an exit status above this stands for a signal. Windows has no other way."""
STOP_EVENT: Final = "corum-stop-{pid}"
"""Stands in for SIGTERM, which no process can send to another on Windows."""

if sys.platform == "win32":
    STOPS: tuple[signal.Signals, ...] = (signal.SIGTERM, signal.SIGINT, signal.SIGBREAK)
    HANGUPS: tuple[signal.Signals, ...] = ()
    CRASHES: tuple[signal.Signals, ...] = ()
else:
    STOPS = (signal.SIGTERM, signal.SIGINT)
    HANGUPS = (signal.SIGHUP,)
    CRASHES = (signal.SIGBUS, signal.SIGSEGV, signal.SIGABRT, signal.SIGFPE)


def accept_terminate() -> None:
    """Let `children.terminate` reach this process's handler of SIGTERM, on Windows too."""
    if sys.platform == "win32":
        from corum.common.system import windows

        event = windows.create_event(STOP_EVENT.format(pid=os.getpid()))

        def relay() -> None:
            windows.wait_for_event(event)
            signal.raise_signal(signal.SIGTERM)

        threading.Thread(target=relay, name="corum-stop", daemon=True).start()


def die_of(number: int) -> None:
    """End this process so that its exit status reports the signal. A container's first goes on."""
    if sys.platform == "win32":
        os._exit(SIGNALLED + number)
    signal.signal(number, signal.SIG_DFL)
    os.kill(os.getpid(), number)
