"""Keeps the steward and the backup agent running for as long as the member's process lives."""

from __future__ import annotations

import os
import select
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from corum.home import layout
from corum.home.layout import Home, Refused
from corum.telemetry import logs

LOOK_S: Final = 1.0
RESTART_S: Final = 10.0
"""The minimum time between two starts of a companion."""
STOP_S: Final = 15.0
_PYTHON: Final = (sys.executable, "-P", "-m")

_log = logs.get("steward")


def start(home: Home) -> None:
    """Start `main` in a process of its own, which a pipe ties to this one across an exec."""
    reader, writer = os.pipe()
    os.set_inheritable(writer, True)
    actions = [(os.POSIX_SPAWN_DUP2, reader, 0), (os.POSIX_SPAWN_CLOSE, writer)]
    foreign = ("ETCD", "NOTIFY_SOCKET", layout.VARIABLE, "CORUM_BACKUP")
    variables = {name: text for name, text in os.environ.items() if not name.startswith(foreign)}
    argv = [*_PYTHON, __name__, str(home.path)]
    os.posix_spawn(sys.executable, argv, variables, file_actions=actions)
    os.close(reader)


class _Companion:
    def __init__(self, name: str) -> None:
        self._name = name
        self._process: subprocess.Popen[bytes] | None = None
        self._wanted: object = None
        self._again_s = 0.0

    def keep(self, arguments: Sequence[str], variables: Mapping[str, str]) -> None:
        """Start the module with these arguments, unless it runs with them."""
        if (arguments, variables) != self._wanted:
            self.stop()
            self._wanted, self._again_s = (arguments, variables), 0.0
        if self._process is not None and (status := self._process.poll()) is not None:
            _log.warn(f"the {self._name} has ended; it will be started again", status=status)
            self._process = None
        if self._process is None and time.monotonic() >= self._again_s:
            self._again_s = time.monotonic() + RESTART_S
            self._process = subprocess.Popen(
                [*_PYTHON, *arguments], env={**os.environ, **variables}, stdin=subprocess.DEVNULL
            )

    def stop(self) -> None:
        if process := self._process:
            process.terminate()
            with suppress(subprocess.TimeoutExpired):
                process.wait(STOP_S)
            process.kill()
            process.wait()
        self._process = None


def _agent(home: Home) -> tuple[list[str], dict[str, str]]:
    """The agent reads from this member. If that fails, another voter's agent takes over."""
    settings, backup = home.variables(layout.SETTINGS), home.variables(layout.BACKUP_SETTINGS)
    own = {"ETCDCTL_ENDPOINTS": settings["ETCD_ADVERTISE_CLIENT_URLS"]}
    # The authorities vouch for the cluster, whose id changes with a recovery.
    arguments = ["corum.cli.corum", "backup", "run", backup["CORUM_BACKUP_STORE"], "--new-cluster"]
    arguments += ["--metrics-addr", backup["CORUM_BACKUP_METRICS"]]
    arguments += shlex.split(settings.get("CORUM_BACKUP_ARGS", ""))
    return arguments, home.variables(layout.LOGIN) | own | backup


def _exit(*_: object) -> None:
    sys.exit(0)


def main(home: Home) -> None:
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, _exit)
    steward, agent, reported = _Companion("steward"), _Companion("backup agent"), ""
    try:
        while True:
            try:
                steward.keep(["corum.home.steward", str(home.path)], {})
                if home.has(layout.BACKUP_SETTINGS):
                    agent.keep(*_agent(home))
            except (Refused, OSError, KeyError, ValueError) as error:
                if repr(error) != reported:
                    _log.warn("cannot start a companion", error=(reported := repr(error)))
            if select.select([sys.stdin], [], [], LOOK_S)[0]:
                return
    finally:
        steward.stop()
        agent.stop()


if __name__ == "__main__":
    main(Home(Path(sys.argv[1])))
