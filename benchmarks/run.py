"""Go etcd and corum side by side: the same loads, alternately, on the same machine.

    python benchmarks/run.py                      the default scenes, three rounds
    python benchmarks/run.py --quick              one short round, for a first look
    python benchmarks/run.py --only 'put-*'       other scenes; '*' takes over an hour
    python benchmarks/run.py --minutes            each production load for a minute, on corum
    python benchmarks/run.py --earlier DIR        also the release whose commands are in DIR
    python benchmarks/run.py --report             only write the page from the figures

A run prints its table and saves its figures as JSON after each scene. A full run of the default
scenes also rewrites docs/benchmarks.md. With --add, a run replaces only its own loads' figures.
"""

import argparse
import fnmatch
import json
import os
import platform
import subprocess
import sys
import sysconfig
import time
from collections.abc import Container
from contextlib import ExitStack
from functools import cache
from pathlib import Path

import clusters
import home_loads
import measure as single
import production_loads
import report
from corum.cluster.process import ClusterError
from loads import (
    DEFAULT,
    HOME,
    IN_A_HOME,
    MINUTES,
    NEWEST,
    OLD,
    OTHER_BUILDS,
    OURS,
    PRODUCTION,
    SCENES,
    Load,
    Scene,
)
from measure import LOADGEN, Figures, LoadFailed
from support import servers
from support.homes import CORUM

Results = dict[str, dict[str, list[Figures]]]  # load -> program -> one per round
FAILURES = (
    LoadFailed,
    servers.ServerFailed,
    ClusterError,
    OSError,
    subprocess.TimeoutExpired,
    AssertionError,
)
version_of = cache(servers.Program.version)


def programs(names: list[str]) -> list[servers.Program]:
    known = {
        "go-3.5.1": servers.go35(),
        "go-newest": servers.go_newest(),
        OURS: servers.ours(),
    }
    return [program for name in names if (program := known[name])]


def machine() -> dict[str, str]:
    cpu = memory = ""
    built = sysconfig.get_config_var("CONFIG_ARGS") or ""
    # Debian runs the optimisation outside of `configure`.
    is_optimised = "--enable-optimizations" in built or sys.base_prefix == "/usr"
    for line in Path("/proc/cpuinfo").read_text().splitlines():
        if line.startswith("model name"):
            cpu = line.split(":", 1)[1].strip()
    for line in Path("/proc/meminfo").read_text().splitlines():
        if line.startswith("MemTotal"):
            memory = f"{int(line.split()[1]) / 1024**2:.0f} GiB"
    return {
        "cpu": f"{cpu}, {os.cpu_count()} cores",
        "memory": memory,
        "kernel": platform.release(),
        "python": f"{platform.python_version()} ({'optimised' if is_optimised else 'unoptimised'})",
        "date": time.strftime("%Y-%m-%d"),
    }


def print_progress(done: int, of: int, program: str, load: Load, figures: Figures | str) -> None:
    if isinstance(figures, str):
        shown = "FAILED " + figures[:200]
    else:
        shown = "  ".join(
            f"{name} {value:,.1f}" for name, value in figures.items() if name != "seconds"
        )
    print(f"[{done:3}/{of}] {load.name:20} {program:11} {shown}", flush=True)


def chosen(only: list[str], quick: bool) -> list[Scene]:
    named = [s for s in SCENES if any(fnmatch.fnmatch(s.name, one) for one in only or DEFAULT)]
    return [scene for scene in named if not (quick and scene.slow)]


def sides(options: argparse.Namespace) -> dict[str, servers.Program]:
    """Return the programs that take turns, by the name under which their figures are saved."""
    found = {program.name: program for program in programs(options.programs.split(","))}
    if OURS in found:
        found[HOME] = servers.Program(HOME, (CORUM,))
    for name in OTHER_BUILDS:
        if folder := getattr(options, name):
            found[name] = servers.Program(OURS, (str(folder.absolute() / "etcd"),))
    return found


def takes_part(side: str, scene: Scene, all_: Container[str]) -> bool:
    """Each scene compares corum with the newest Go etcd that can run it."""
    if side == HOME:
        return scene in IN_A_HOME
    if side in OTHER_BUILDS:
        return scene in PRODUCTION
    return side in (OURS, NEWEST if NEWEST in all_ and not scene.older else OLD)


def play(
    scene: Scene, program: servers.Program, folder: Path, quick: bool
) -> list[tuple[Load, Figures | str]]:
    """All loads of a scene on one fresh server; a failed load is told, and the rest goes on."""
    results: list[tuple[Load, Figures | str]] = []
    kind = production_loads if scene.is_production else clusters if scene.members > 1 else single
    if program.name == HOME:
        kind = home_loads
    with ExitStack() as stack:
        try:
            server = stack.enter_context(kind.fresh(program, scene, folder))
        except FAILURES as failed:
            return [(scene.loads[0], f"no start: {failed}")]
        for load in scene.loads:
            if load.newer and program.name == "go-3.5.1":
                continue
            try:
                figures: Figures | str = kind.measure(server, load, quick)
            except FAILURES as failed:
                figures = str(failed)
            if load.measured or isinstance(figures, str):
                results.append((load, figures))
    return results


def run(options: argparse.Namespace, results: Results) -> int:
    """Fill `results`, and return how many loads failed on corum."""
    scenes = chosen(options.only, options.quick)
    known = sides(options)
    contestants = [side for side in known if any(takes_part(side, s, known) for s in scenes)]
    rounds = 1 if options.quick else options.rounds
    for scene in scenes:
        for load in scene.loads:
            results[load.name] = {side: [] for side in contestants}
    total = len(scenes) * len(contestants) * rounds
    done = failures = 0
    for number in range(rounds):
        order = contestants[number % len(contestants) :] + contestants[: number % len(contestants)]
        for scene in scenes:
            for side in order:
                done += 1
                if number >= scene.rounds_max or not takes_part(side, scene, known):
                    continue
                for load, figures in play(scene, known[side], options.folder, options.quick):
                    print_progress(done, total, side, load, figures)
                    is_failed = isinstance(figures, str)
                    results[load.name][side].append({"failed": 1} if is_failed else figures)
                    failures += is_failed and side in (OURS, HOME)
                save(options, results)
    return failures


def save(options: argparse.Namespace, results: Results) -> None:
    file: Path = options.data
    versions = {program.name: version_of(program) for program in programs([NEWEST, OURS])}
    file.parent.mkdir(parents=True, exist_ok=True)
    content = {
        "machine": machine(),
        "quick": options.quick,
        "versions": versions,
        "results": results,
    }
    file.write_text(json.dumps(content, indent=1) + "\n")


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quick", action="store_true", help="one short round, small data")
    parser.add_argument("--only", action="append", default=[], metavar="PATTERN", help="scenes")
    parser.add_argument("--minutes", action="store_true", help="check that no call fails")
    parser.add_argument("--add", action="store_true", help="keep the figures of other loads")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--programs", default="go-3.5.1,go-newest,corum")
    for name, what in OTHER_BUILDS.items():
        parser.add_argument(f"--{name}", type=Path, metavar="DIR", help=f"the commands of {what}")
    parser.add_argument("--report", action="store_true", help="measure nothing, write the page")
    parser.add_argument("--list", action="store_true", help="name the scenes and stop")
    build = servers.REPOSITORY / ".build"
    parser.add_argument("--data", type=Path, default=build / "benchmarks.json", help="figures")
    parser.add_argument(
        "--folder", type=Path, default=build / "bench-data", help="data directories"
    )
    parser.add_argument("--out", type=Path, default=servers.REPOSITORY / "docs" / "benchmarks.md")
    options = parser.parse_args()
    if options.minutes:
        options.only, options.programs, options.add = [one.name for one in MINUTES], OURS, True
    if options.list:
        for scene in SCENES:
            print(f"{scene.name:18} {'; '.join(load.title for load in scene.loads)}")
        return 0
    if not chosen(options.only, options.quick):
        parser.error("no scene matches; --list names them")
    if not (LOADGEN.exists() and production_loads.REALLOAD.exists()):
        parser.error("the load generators are missing: `make bench` builds them with Go")
    is_kept = options.add and options.data.exists()
    kept = json.loads(options.data.read_text())["results"] if is_kept else {}
    failures = 0 if options.report else run(options, kept)
    data = json.loads(options.data.read_text())
    print("\n".join([*report.table(data["results"]), *report.remarks(data["results"])]))
    if options.report or not (options.only or options.quick):
        report.write(options.out, data)
        print(f"wrote {options.out}")
    if failures:
        print(f"{failures} loads FAILED on corum: see above")
    return int(failures > 0)


if __name__ == "__main__":
    sys.exit(main())
