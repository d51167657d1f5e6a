"""Runs a home's steward and backup agent until the member ends; see `home.runtime.companions`.

Either is started again after a failure, without disturbing the other. For new settings of the
agent, the whole process starts again, because they include environment variables.
"""

from __future__ import annotations

import os
import select
import signal
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from queue import SimpleQueue
from threading import Thread, get_ident
from typing import Final, NoReturn

from corum.home.files import derived, layout
from corum.home.files.layout import Home, Refused
from corum.home.health import monitor
from corum.home.health.comparing import Comparer
from corum.home.runtime import steward
from corum.home.runtime.companions import AGAIN, RESTART_S, AgentCommand, agent_command
from corum.telemetry import logs

LOOK_S: Final = 1.0
STOP_S: Final = 15.0

_log = logs.get("steward")


class _Companions:
    """The agent has the main thread, where a signal lets it save its last changes."""

    def __init__(self, home: Home) -> None:
        self._home = home
        self._main = get_ident()
        self._status = 1
        self._first = SimpleQueue[AgentCommand]()
        self._comparer = Comparer(home)
        self._monitor = monitor.Monitor(home, self._comparer)
        self._environment = dict(os.environ)
        """The service's own, before the backup agent adds a store's variables."""
        self._roster_ns = 0
        self._duties: dict[str, Callable[[], None]] = {}
        self._threads: dict[str, Thread] = {}

    def run(self) -> NoReturn:
        self._exit_at_signals()
        Thread(target=self._watch, daemon=True).start()
        Thread(target=_keep, args=("steward", self._steward), daemon=True).start()
        # On a thread of its own, so that a slow store does not hold up the steward.
        compare, checks = self._comparer.run, self._monitor.run
        Thread(target=_keep, args=("comparison of the data", compare), daemon=True).start()
        Thread(target=_keep, args=("check of the promises", checks), daemon=True).start()
        command = self._first.get()
        os.environ.update(command.variables)
        _keep("backup agent", lambda: self._agent(command))

    def _exit_at_signals(self) -> None:
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, self._exit)

    def _exit(self, *_: object) -> NoReturn:
        sys.exit(self._status)

    def _steward(self) -> None:
        steward.main(self._home)

    def _agent(self, command: AgentCommand) -> None:
        from click import ClickException

        from corum.cli.backup import run
        from corum.home.runtime.clones import require_original
        from corum.stores.errors import StoreError

        try:
            require_original(self._home)
            run.main(command.arguments, "corum backup run", standalone_mode=False)
        except (Refused, StoreError) as error:
            _log.error("the backup agent cannot work", error=str(error))
        except ClickException as error:
            _log.error("the backup agent cannot work", error=error.format_message())
        else:
            self._exit()
        finally:
            self._exit_at_signals()

    def _watch(self) -> NoReturn:
        try:
            self._status = self._wait_for_end()
        finally:
            signal.pthread_kill(self._main, signal.SIGTERM)
            time.sleep(STOP_S)  # a store may hang
            os._exit(self._status)

    def _wait_for_end(self) -> int:
        running, seen, reported = None, None, ""
        while True:
            self._start_duties()
            try:
                if (changed := self._changed_ns()) != seen:
                    wanted, seen = agent_command(self._home), changed
                    if running and wanted != running:
                        return AGAIN
                    if wanted and not running:
                        self._first.put(running := wanted)
            except (Refused, OSError, KeyError, ValueError) as error:
                if repr(error) != reported:
                    _log.warn("cannot start the backup agent", error=(reported := repr(error)))
            if select.select([sys.stdin], [], [], LOOK_S)[0]:
                return 0

    def _start_duties(self) -> None:
        with suppress(Refused, OSError):  # the steward reports it
            changed_ns = os.stat(self._home.file(layout.ROSTER)).st_ctime_ns
            if changed_ns != self._roster_ns:
                self._duties, self._roster_ns = (
                    _duties(self._home, self._monitor, self._environment),
                    changed_ns,
                )
        for name, work in self._duties.items():
            if name not in self._threads or not self._threads[name].is_alive():
                self._threads[name] = Thread(target=_attempt, args=(name, work), daemon=True)
                self._threads[name].start()

    def _changed_ns(self) -> list[int]:
        found: list[int] = []
        for name in (layout.SETTINGS, layout.BACKUP_SETTINGS, layout.LOGIN):
            with suppress(FileNotFoundError):
                found.append(os.stat(self._home.file(name)).st_ctime_ns)
        return found


def _duties(
    home: Home, checks: monitor.Monitor, environment: dict[str, str]
) -> dict[str, Callable[[], None]]:
    """Return the work that only some rosters ask for. Each returns when its roster ends it."""
    roster, found = derived.own_roster(home), dict[str, Callable[[], None]]()
    own = derived.own_machine(home, roster)
    if own.place.name in roster.tiebreakers:
        from corum.home.runtime.tiebreaker import HandBack

        found["tiebreaker's hand-back"] = HandBack(home).run
    if roster.witness:
        from corum.home.witnessing.agent import duty_of
        from corum.home.witnessing.supervisor import Supervisor

        if duty_of(home, roster):
            found["witness's supervisor"] = Supervisor(home, environment, checks.note_witness).run
    return found


def _keep(name: str, work: Callable[[], None]) -> NoReturn:
    while True:
        _attempt(name, work)
        time.sleep(RESTART_S)


def _attempt(name: str, work: Callable[[], None]) -> None:
    """Repeat the work until it returns."""
    while True:
        try:
            return work()
        except SystemExit:
            raise
        except BaseException as error:  # a panic of an extension is not an Exception
            _log.bug(f"the {name} has failed; it will be started again", error)
        time.sleep(RESTART_S)


if __name__ == "__main__":
    _Companions(Home(Path(sys.argv[1]))).run()
