"""What corum and Go's etcd send to the disk, and how long puts take on a slow one. Needs root.

    python benchmarks/disk.py                    all tables; rewrites docs/benchmarks.md
    python benchmarks/disk.py --only quiet,rare  some rows, or a table such as `counts`; only prints
    python benchmarks/disk.py --page             with --only: renews those rows of the page

The counts hardly depend on the load of the machine, but the times need a quiet one.
"""

import argparse
import json
import os
import sys
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from random import Random
from statistics import median
from typing import NamedTuple

import disk_loads as loads
import sections
from devices import Device, enter_own_mounts, fresh_device
from disk_loads import CARD, CLOUD
from loads import HOME, NEWEST, OURS
from measure import Figures
from run import machine, programs
from support.homes import CORUM
from support.servers import REPOSITORY, Program

PAGE = REPOSITORY / "docs/benchmarks.md"
Rounds = list[tuple[Figures, Figures]]
"""The figures of Go's etcd and of corum in each round."""


class Row(NamedTuple):
    title: str
    run: Callable[[Program, Device], Figures]
    side: str = OURS


def _random_gaps(count: int, per_s: float) -> list[float]:
    rng = Random(2)
    return [rng.expovariate(per_s) for _ in range(count)]


def _cluster_rows(name: str, title: str, words: str, seconds: int) -> dict[str, Row]:
    run = partial(loads.cluster, words=words, seconds=seconds)
    return {
        name: Row(f"three members, {title}", run),
        f"home-{name}": Row(f"three homes, {title}", run, HOME),
    }


def _timed(title: str, limits: tuple[int, int], work: str, size: int) -> Row:
    run = partial(loads.puts_beside, limits=limits, work=work, size=size)
    return Row(f"{limits[0]:,} IOPS, {limits[1] // 10**6} MB/s | {title}", run)


COUNTS = {
    "reboot": Row("a reboot and a list of 20,000 pods", partial(loads.reboot, pods=20_000)),
    "quiet": Row("an update, three a second", partial(loads.updates, gaps_s=_random_gaps(120, 3))),
    "rare": Row("an update, one every 2.5 s", partial(loads.updates, gaps_s=[2.5] * 20)),
    "names": Row("a new random name, of 100,000", partial(loads.names, count=100_000)),
    "names-1m": Row("a new random name, of a million", partial(loads.names, count=1_000_000)),
    "objects": Row("a change among 100,000 objects", partial(loads.kubernetes, count=100_000)),
    "objects-1m": Row("a change among a million", partial(loads.kubernetes, count=1_000_000)),
    **_cluster_rows("kube", "an update of `kube`", "-load kube", 10),
    **_cluster_rows("kube-quiet", "one of `kube-quiet`", "-load kube -workers 1 -pause 75ms", 30),
    **_cluster_rows("idle", "an idle second", "", 60),
}
TIMES = {
    "cloud": _timed("nothing", CLOUD, "rest", 30),
    "cloud-list": _timed("a reboot and a list of 100,000 pods", CLOUD, "list", 100_000),
    "cloud-names": _timed("a million new random names", CLOUD, "names", 1_000_000),
    "card": _timed("nothing", CARD, "rest", 30),
    "card-list": _timed("a reboot and a list of 10,000 pods", CARD, "list", 10_000),
    "card-names": _timed("100,000 new random names", CARD, "names", 100_000),
}
KILLS = {
    "kill": Row("800,000 | 390,000", partial(loads.restart, indexed=800_000, waiting=390_000)),
}
ROWS = COUNTS | TIMES | KILLS
GROUPS = {"counts": COUNTS, "times": TIMES, "kills": KILLS}
HEADS = {
    "counts": "for | bytes | requests | syncs | bytes over etcd's",
    "times": "disk | beside | put p99, ms | slowest put, ms | seconds",
    "kills": "old keys | new keys | heap before the kill, MiB | start, seconds | its CPU seconds",
}


def measure(name: str, program: Program) -> Figures:
    with fresh_device() as device:
        figures = ROWS[name].run(program, device)
    shown = "  ".join(f"{figure} {number(value)}" for figure, value in figures.items())
    print(f"{name:16} {program.name:11} {shown}", flush=True)
    return figures


def number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.2g}" if value < 10 else f"{value:.0f}"


def cell(rounds: Rounds, figure: str) -> str:
    """Format corum's median, and Go's in brackets."""
    theirs, ours = (median(pair[side][figure] for pair in rounds) for side in (0, 1))
    return f"{number(ours)} ({number(theirs)})"


def cells(name: str, rounds: Rounds) -> list[str]:
    if name in TIMES:
        return [cell(rounds, figure) for figure in ("p99_ms", "max_ms", "seconds")]
    if name in KILLS:
        return [cell(rounds, figure) for figure in ("heap_mib", "seconds", "cpu_s")]
    counts = [cell(rounds, figure) for figure in ("bytes", "requests", "syncs")]
    if name.endswith("idle"):  # Go's etcd writes next to nothing
        return [*counts, ""]
    return [*counts, sections.spread([ours["bytes"] / go["bytes"] for go, ours in rounds], 2)]


def tables(results: dict[str, Rounds]) -> Iterator[tuple[str, list[str]]]:
    """Yield the name and the lines of each section that has figures."""
    for group, rows in GROUPS.items():
        lines = [
            f"| {' | '.join([row.title, *cells(name, results[name])])} |"
            for name, row in rows.items()
            if results.get(name)
        ]
        if lines:
            yield f"disk {group}", [f"| {HEADS[group]} |", "|---|---|---|---|---|", *lines]


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--only", default=",".join(GROUPS), help=", ".join([*GROUPS, *ROWS]))
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--page", action="store_true", help="write the page")
    parser.add_argument("--ours", type=Path, metavar="DIR", help="the commands of another corum")
    parser.add_argument("--data", type=Path, default=REPOSITORY / ".build/disk.json")
    options = parser.parse_args()
    chosen = [name for word in options.only.split(",") for name in GROUPS.get(word, [word])]
    if unknown := set(chosen) - set(ROWS):
        parser.error(f"there is no row {min(unknown)}; --help names them")
    if os.geteuid():
        print("skipped the disk's benchmarks: loop devices need root")
        return
    enter_own_mounts()
    sides = {program.name: program for program in programs([NEWEST, OURS])}
    sides[HOME] = Program(HOME, (CORUM,))
    if folder := options.ours:
        for side, command in ((OURS, "etcd"), (HOME, "corum")):
            sides[side] = Program(side, (str(folder.absolute() / command),))
    kept: dict[str, Rounds] = json.loads(options.data.read_text()) if options.data.exists() else {}
    for name in chosen:
        pair = sides[NEWEST], sides[ROWS[name].side]
        kept[name] = [
            (measure(name, pair[0]), measure(name, pair[1])) for _ in range(options.rounds)
        ]
        if not options.ours:
            options.data.write_text(json.dumps(kept, indent=1) + "\n")
    is_published = options.page or len(sys.argv) == 1
    for section, lines in tables(kept if is_published else {name: kept[name] for name in chosen}):
        print("", *lines, sep="\n")
        if is_published:
            place = "Measured on {date}: {cpu}, Linux {kernel}.".format(**machine())
            sections.write(PAGE, section, [*lines, "", place])


if __name__ == "__main__":
    main()
