"""Runs the production loads on machines of `corum init --backup`, with all their processes."""

import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import production_loads
from loads import Load, Scene
from measure import Figures
from support.homes import Machines, ok, run
from support.servers import Program, remove_folder
from support.waiting import until

SETTLE_S = 8.0
"""Time for the last machine's agent to start and stand by."""


@contextmanager
def fresh(_program: Program, scene: Scene, folder: Path) -> Iterator[Machines]:
    remove_folder(folder)
    folder.mkdir(parents=True)
    try:
        with Machines(folder) as machines:
            machines.found("m1", "--backup", folder / "store")
            machines.settle("m1")
            for number in range(2, scene.members + 1):
                machines.add(f"m{number}")
                machines.settle(f"m{number}")
            ok("access", "add", "app", "--admin", "--output", folder / "app", *machines.at("m1"))
            for old, new in (("ca.crt", "ca"), ("client.crt", "cert"), ("client.key", "key")):
                shutil.copy(folder / "app" / old, folder / f"{new}.pem")
            until(lambda: run("backup", "list", *machines.at("m1")).exit_code == 0, every_s=0.5)
            time.sleep(SETTLE_S)
            yield machines
    finally:
        remove_folder(folder)


def measure(machines: Machines, load: Load, quick: bool) -> Figures:
    members = {machines.url(name): process.pid for name, process in machines.processes.items()}
    return production_loads.measure_members(members, machines.folder, load, quick)
