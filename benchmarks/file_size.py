"""Measure the database's file while keys are created, deleted and expired, beside Go's etcd.

This is the load `steady_state` of `make chaos`, which judges the same figures.
"""

import sys
from functools import partial
from pathlib import Path
from threading import Barrier

import runner
from chaos import comparison
from chaos.setups import GO, TESTED
from chaos.steady_state import FILE, KEYS, SECONDS, SHAPE, UNFINISHED, WRITTEN
from sections import Table, spreads

BUILDS = {GO: runner.BUILD / "bin", TESTED: Path(sys.executable).parent}
TITLES = {GO: "Go etcd", TESTED: "corum"}
COLUMNS = ("million keys", "largest file, MiB", "bytes written per key")
SEED = 1

RUNNER = runner.Runner(__doc__, "file size")
RUNNER.option("--seconds", type=int, default=SECONDS, quick=4)


def measure(build: str, seconds: int) -> list[float]:
    with runner.scratch() as folder:
        found = comparison.measure(SEED, SHAPE, build, BUILDS, folder / build, Barrier(1), seconds)
    if not found[KEYS]:
        sys.exit(f"{TITLES[build]}: {', '.join(found)}")
    return [found[KEYS] / 1e6, found[FILE], found[WRITTEN], 100 - found[UNFINISHED]]


def main() -> None:
    options = RUNNER.parse()
    table = Table(("members", *COLUMNS, "% of compactions that end"))
    found = runner.in_turns(BUILDS, options.rounds, partial(measure, seconds=options.seconds))
    for build, runs in found.items():
        table.add(TITLES[build], *spreads(runs, 2, 0, 0, 0))
    RUNNER.report(table)


if __name__ == "__main__":
    main()
