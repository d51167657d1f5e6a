"""Handles a crash by a signal, and restarts a member that `corum member run` has started.

A damaged database can crash LMDB with a signal, after which Python cannot go on. The handler then
replaces the process with this module's `main`. That treats the crash like any other sign of damage:
it writes a note for the next start, logs the error, and exits or restarts.
"""

from __future__ import annotations

import json
import os
import signal
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from corum import _transport
from corum.config import Config
from corum.daemon import failures, notes, repairs
from corum.telemetry import logs
from corum.wal import DataDir

SIGNALS: Final = (signal.SIGBUS, signal.SIGSEGV, signal.SIGABRT, signal.SIGFPE)
COMMAND_FD: Final = "CORUM_RESTART_FD"
"""Names a pipe that holds the command to restart. A pipe, because it may contain a password."""
RESTARTS: Final = "CORUM_RESTARTS"
"""Lists the times of the last restarts."""
DESCRIPTORS_MAX: Final = 1 << 20
"""A restart closes the descriptors below this. The system's own limit may be infinite."""


def offer_restart(argv: Sequence[str], variables: Mapping[str, str]) -> None:
    """Leave a command, and additional variables for it, that `restart` runs even after an exec."""
    reader, writer = os.pipe()
    with open(writer, "w", encoding="ascii") as pipe:
        json.dump([argv, variables], pipe)
    os.set_inheritable(reader, True)
    os.environ[COMMAND_FD] = str(reader)


def restart() -> None:
    """Become the offered command. Returns if there is none, or if it was restarted too often."""
    times_s = tuple(map(int, os.environ.get(RESTARTS, "").split()))
    if COMMAND_FD not in os.environ or repairs.is_too_often(times_s):
        return
    with open(int(os.environ.pop(COMMAND_FD)), encoding="ascii") as pipe:
        argv, variables = json.load(pipe)
    times_s = (*times_s, int(time.time()))[-repairs.TIMES_MAX :]
    os.closerange(3, DESCRIPTORS_MAX)  # LMDB leaves the database open across an exec
    os.execve(argv[0], argv, {**os.environ, **variables, RESTARTS: " ".join(map(str, times_s))})


def handle_signals(config: Config) -> None:
    """Run `main` in place of this process when it crashes."""
    rotation = config.log_rotation_config_json if config.enable_log_rotation else None
    log = {"console": config.log_format == "console", "outputs": config.log_outputs}
    environment = [b"%b=%b" % pair for pair in os.environb.items()]
    for number in SIGNALS:
        facts = json.dumps([number, config.data_dir, {**log, "rotation": rotation}])
        argv = [sys.executable, "-P", "-m", "corum.daemon.faults", facts]
        _transport.exec_on_signal(number, list(map(os.fsencode, argv)), environment)


def main(facts: str) -> int:
    """Note and log the crash that `facts` describes, and return the exit status."""
    number, path, log = json.loads(facts)
    data = DataDir(Path(path))
    error = f"crashed with {signal.Signals(number).name}: {data.backend} may be damaged"
    notes.DAMAGED.write(data, error)
    logs.configure(**log)
    logs.get().fatal(failures.DAMAGED, error=error, remedy=failures.REPLACE_FILES)
    restart()
    return 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
