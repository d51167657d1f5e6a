"""Runs the production loads on machines of `corum init --backup`, with all their processes."""

import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import production_loads
from loads import Load, Scene
from measure import Figures, LoadFailed
from support.homes import Machines
from support.servers import Program, remove_folder
from support.waiting import until

SETTLE_S = 8.0
"""Time for the last machine's agent to start and stand by."""


@contextmanager
def fresh(
    program: Program, scene: Scene, folder: Path, store: Path | None = None
) -> Iterator[Machines]:
    """Set up and start the scene's machines. `program` is an installation's command `corum`."""
    (command,) = program.argv
    store = store or folder / "store"

    def corum(machine: str, *words: object, text: str = "") -> str:
        argv = [command, *map(str, words), f"--home={folder / machine}"]
        done = subprocess.run(argv, input=text, capture_output=True, text=True, check=False)
        if done.returncode:
            raise LoadFailed(done.stderr)
        return done.stdout

    remove_folder(folder)
    folder.mkdir(parents=True)
    try:
        with Machines(folder) as machines:
            for number in range(1, scene.members + 1):
                name = f"m{number}"
                if number == 1:
                    corum(name, "init", *machines.place(name), "--backup", store)
                else:
                    corum(name, "join", "-", text=corum("m1", "invite", *machines.place(name)))
                machines.start(name, command)
                machines.settle(name)
            corum("m1", "access", "add", "app", "--admin", "--output", folder / "app")
            for old, new in (("ca.crt", "ca"), ("client.crt", "cert"), ("client.key", "key")):
                shutil.copy(folder / "app" / old, folder / f"{new}.pem")
            until(lambda: corum("m1", "backup", "list"), every_s=0.5, tolerating=(LoadFailed,))
            time.sleep(SETTLE_S)
            yield machines
    finally:
        remove_folder(folder)


def pids_by_url(machines: Machines) -> dict[str, int]:
    return {machines.url(name): process.pid for name, process in machines.processes.items()}


def measure(machines: Machines, load: Load, quick: bool) -> Figures:
    return production_loads.measure_members(pids_by_url(machines), machines.folder, load, quick)
