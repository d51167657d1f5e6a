"""Measure the outage of `corum init --from`, and the time until three machines vote.

    python benchmarks/move_in.py --gigabytes 1

Go's etcd writes the store, with values like Kubernetes' pods. The machines are three homes on this
one, so they share its cores and its disk, which needs six times the store's size.
"""

import argparse
import subprocess
import tempfile
import time
from pathlib import Path

import measure
import sections
from corum.client.errors import ClientError
from support import servers
from support.homes import CORUM, Machines
from support.waiting import until

ROUNDS = 3
KEY_BYTES = 5_000
"""The space in Go's file for a key of loadgen's `fill-pods`."""


def fill(folder: Path, keys: int) -> Path:
    """Return the data directory of a stopped member of Go's etcd."""
    program = servers.go_newest()
    assert program is not None, "Go's etcd is missing: use `make bench-script SCRIPT=move_in`"
    with servers.running(program, folder, f"--quota-backend-bytes={8 << 30}") as member:
        load = f"-clients 8 -connections 2 -load fill-pods -keys {keys} -total {keys}"
        command = [measure.LOADGEN, "-endpoint", member.endpoint, *load.split()]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
        member.stop()
    return member.data_dir


def move(machines: Machines, source: Path, keys: int) -> dict[str, float]:
    """Return the seconds until each stage."""
    stages: dict[str, float] = {}

    def corum(name: str, *words: object, given: bytes = b"") -> bytes:
        return subprocess.check_output(
            [CORUM, *map(str, (*words, *machines.at(name)))], input=given
        )

    def reached(what: str) -> None:
        stages[what] = time.monotonic() - began
        print(f"{stages[what]:6.1f} s  {what}", flush=True)

    began = time.monotonic()
    corum("m1", "init", *machines.place("m1"), "--from", source)
    reached("init has ended")
    machines.start("m1")
    corum("m1", "access", "add", "app", "--admin", "--output", machines.folder / "app")
    with machines.program(machines.folder / "app") as app:
        until(lambda: app.put("moved", "yes"), tolerating=(ClientError,))
    reached("a program has written")
    for name in ("m2", "m3"):
        corum(name, "join", "-", given=corum("m1", "invite", *machines.place(name)))
        machines.start(name)
        machines.settle(name)
        reached(f"{name} votes")
    with machines.program(machines.folder / "app", through="m3") as client:
        assert client.range("", prefix=True, limit=1).count > keys
        print(f"corum's database: {client.status().db_size / 1e9:.2f} GB")
    return stages


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gigabytes", type=float, default=1)
    keys = int(parser.parse_args().gigabytes * 1e9 / KEY_BYTES)
    with tempfile.TemporaryDirectory(dir=servers.REPOSITORY / ".build") as name:
        source = fill(Path(name, "old"), keys)
        size = (source / "member/snap/db").stat().st_size
        print(f"Go's database: {size / 1e9:.2f} GB, {keys} keys", flush=True)
        runs = []
        for _ in range(ROUNDS):
            with tempfile.TemporaryDirectory(dir=name) as homes, Machines(Path(homes)) as machines:
                runs.append(move(machines, source, keys))
    for stage in runs[0]:
        print(f"| {stage} | {sections.spread((run[stage] for run in runs), 1)} |")


if __name__ == "__main__":
    main()
