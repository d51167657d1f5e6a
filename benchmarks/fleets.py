"""Go etcd and corum under the loads of large installations (go/fleet), each at N and 10 N.

    python benchmarks/fleets.py                      all shapes
    python benchmarks/fleets.py --only resume        one shape
    python benchmarks/fleets.py --only ceiling       rewrites its table in docs/benchmarks.md
    python benchmarks/fleets.py --earlier DIR        also the release whose commands are in DIR
    python benchmarks/fleets.py --report             only write the page from the saved figures

Figures are saved after each run. With --add, a run replaces only its own shapes' figures.

"CPU" is corum's CPU time per operation over etcd's. During each phase another process puts a key
through a follower. The elections in `failover` follow a kill of the leader.

The shape `ceiling` saturates the cluster with one kind of request after the other. The CPU time of
the busiest loop per request bounds the rate on any number of cores.
"""

import argparse
import contextlib
import json
import re
import subprocess
import sys
import threading
from collections.abc import Iterator
from itertools import chain
from pathlib import Path
from statistics import median

from cryptography.hazmat.primitives.asymmetric import rsa

import production_loads
import sections
from loads import EARLIER, NEWEST, OURS, Scene
from measure import LOADGEN, TICKS_PER_S, Figures, LoadFailed
from report import number
from run import FAILURES, machine
from support import servers
from support.production import Production

FLEET = LOADGEN.with_name("fleet")
BUILD = servers.REPOSITORY / ".build"
SAMPLE_S = 0.25
TIMEOUT_S = 200
SHAPES = {
    "ceiling": ("callers", {960: "-for=5s"}),
    "store": ("MB of data", {100: "", 1_000: ""}),
    "resume": ("watchers that resume", {2_000: "", 20_000: ""}),
    "watchers": ("watchers of distinct keys", {2_000: "", 20_000: ""}),
    "fanout": ("watchers of one prefix", {200: "", 2_000: ""}),
    "connect": ("connections at once", {500: "", 5_000: ""}),
    "kube": ("Kubernetes nodes", {500: "", 5_000: ""}),
    "reads": ("keys, read singly", {10_000: "", 100_000: ""}),
    "sessions": ("sessions", {200: "-ttl=10", 2_000: "-ttl=10"}),
    "expiry": ("leases that expire", {10_000: "-ttl=10", 100_000: "-ttl=45"}),
    "leases": ("leases", {10_000: "-ttl=15", 100_000: "-ttl=60"}),
}
"""What the size counts, and the load's further arguments at each size."""
TROUBLES = ("lost", "missing", "left", "repeated", "elections")
FAILED = "failed"
CEILING_ROUNDS = 3  # single runs differ by a third
Phases = dict[str, dict[str, Figures]]  # phase -> program
Results = dict[str, dict[str, Phases]]  # shape -> size, or the round of the ceiling


class Meter:
    """Samples the CPU time of the members and of their threads, which may end during a phase."""

    def __init__(self, cluster: Production) -> None:
        self._cluster = cluster
        self._process_s: dict[int, float] = {}
        self._thread_s: dict[int, float] = {}
        self._is_over = threading.Event()
        self._sample()
        self._before = dict(self._process_s), dict(self._thread_s)
        self._sampler = threading.Thread(target=self._run, daemon=True)
        self._sampler.start()

    def finish(self) -> Figures:
        self._is_over.set()
        self._sampler.join()
        self._sample()
        processes, threads = (
            {pid: spent_s - before.get(pid, 0) for pid, spent_s in now.items()}
            for now, before in zip((self._process_s, self._thread_s), self._before, strict=True)
        )
        return {
            "cpu_s": sum(processes.values()),
            "thread_s": max(threads.values()),
            "loop_s": max(threads.get(pid, 0) for pid in processes),  # corum's main thread
        }

    def _run(self) -> None:
        while not self._is_over.wait(SAMPLE_S):
            self._sample()

    def _sample(self) -> None:
        for member in self._cluster.members.values():
            process = Path(f"/proc/{member.pid}")
            with contextlib.suppress(OSError):
                fields = (process / "stat").read_text().rpartition(")")[2].split()
                self._process_s[member.pid] = (int(fields[11]) + int(fields[12])) / TICKS_PER_S
                for task in (process / "task").iterdir():
                    spent_ns = int((task / "schedstat").read_text().split()[0])
                    self._thread_s[int(task.name)] = spent_ns / 1e9


def phases(cluster: Production, shape: str, size: int) -> Iterator[tuple[str, Figures]]:
    """Run the load, carry out its requests (see go/fleet/main.go), and yield each phase."""
    for name in cluster.members:  # most installations have RSA keys, whose handshakes cost more
        cluster.clients_ca.issue(name, name, key=rsa.generate_private_key(65537, 2048))
    leader = cluster.leader()
    members = sorted(cluster.members.values(), key=lambda member: member is not leader)
    argv = [
        "timeout", str(TIMEOUT_S), FLEET, f"-certs={cluster.folder}", f"-shape={shape}",
        f"-n={size}", "-endpoints=" + ",".join(member.client_url for member in members),
        *SHAPES[shape][1][size].split(),
    ]  # fmt: skip
    meter = None
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as load:
        for line in load.stdout:
            match line.strip().split(" ", 1):
                case ["begin"]:
                    meter = Meter(cluster)
                case ["end", text]:
                    figures = json.loads(text) | meter.finish()
                    yield figures.pop("phase"), figures
                case ["kill", position]:
                    members[int(position)].kill()
                case ["start", position]:
                    members[int(position)].spawn()
            print("done", file=load.stdin, flush=True)
    if load.returncode:
        if meter:
            meter.finish()
        raise LoadFailed(f"fleet exited with status {load.returncode}")


def play(shape: str, size: int, side: str, program: servers.Program, found: Phases) -> bool:
    """Add the figures of one run to `found`, and return whether it came to its end."""
    scene = Scene("fleet", (), ("--quota-backend-bytes=8000000000",), members=3)
    try:
        with production_loads.fresh(program, scene, BUILD / "bench-data") as cluster:
            for phase, figures in phases(cluster, shape, size):
                print(f"{shape} {size} {phase}, {side}: {figures}", flush=True)
                found.setdefault(phase, {})[side] = figures
    except FAILURES as error:
        print(f"{shape} {size}, {side}: FAILED {error}", flush=True)
        found.setdefault(FAILED, {})[side] = {}
        return False
    return True


def per_operation_us(figures: Figures, name: str) -> float:
    return figures[name] / max(1, figures["ops"]) * 1e6


def fleet_row(phase: str, found: dict[str, Figures]) -> list[str]:
    """Return the cells of a phase. A side whose run failed earlier has no figures."""
    sides = {"corum": found.get(OURS, {}), "etcd": found.get(NEWEST, {})}
    if phase == FAILED:
        names = (side for side, name in zip(sides, (OURS, NEWEST), strict=True) if name in found)
        return ["", "", "", "", f"the load failed on {' and '.join(names)}"]
    ours, theirs = (one.get("ops") and per_operation_us(one, "cpu_s") for one in sides.values())
    times = [
        ", ".join(f"{one[name]:.{digits}f}" if one else "none" for one in sides.values())
        for name, digits in (("wall", 1), ("probe", 2))
    ]
    trouble = "; ".join(
        f"{side}: {name} {one[name]:,}"
        for side, one in sides.items()
        for name in TROUBLES
        if one.get(name)
    )
    return [phase, f"{ours / theirs:.2f}" if ours and theirs else "", *times, trouble]


def fleet_table(results: Results) -> Iterator[str]:
    yield "| load | phase | CPU | seconds: corum, etcd | longest put: corum, etcd | trouble |"
    yield "|---|---|---|---|---|---|"
    for shape, (unit, _) in SHAPES.items():
        for size, by_phase in results.get(shape, {}).items() if shape != "ceiling" else ():
            for at, (phase, found) in enumerate(by_phase.items()):
                cells = ("" if at else f"{int(size):,} {unit}", *fleet_row(phase, found))
                yield f"| {' | '.join(cells)} |"


def ceiling_table(results: Results, side: str = OURS) -> Iterator[str]:
    yield "| request | busiest loop, µs | ceiling per second | CPU of all members, µs | etcd's |"
    yield "|---|---|---|---|---|"
    rounds = results.get("ceiling", {}).values()
    for phase in dict.fromkeys(chain.from_iterable(rounds)):
        runs = [one[phase] for one in rounds if all(map(one.get(phase, {}).get, (side, NEWEST)))]
        if not runs:
            continue
        loop_us, ours_us, theirs_us = (
            [per_operation_us(run[name], figure) for run in runs]
            for name, figure in ((side, "loop_s"), (side, "cpu_s"), (NEWEST, "cpu_s"))
        )
        cells = [sections.spread(loop_us, 1), number(round(1e6 / median(loop_us), -2))]
        cells += map(sections.spread, (ours_us, theirs_us))
        yield f"| {phase} | {' | '.join(cells)} |"


def run(options: argparse.Namespace, results: Results) -> int:
    """Fill `results`, and return how many runs failed on corum."""
    failures = 0
    for shape in filter(re.compile(options.only).search, SHAPES):
        programs = {OURS: servers.ours(), NEWEST: servers.go_newest()}
        if options.earlier and shape == "ceiling":
            programs[EARLIER] = servers.Program(OURS, (str(options.earlier.resolve() / "etcd"),))
        results[shape] = {}
        sizes = list(SHAPES[shape][1]) * (CEILING_ROUNDS if shape == "ceiling" else 1)
        for at, size in enumerate(sizes[: 1 if options.quick else None]):
            found = results[shape].setdefault(str(at if shape == "ceiling" else size), {})
            for side, program in programs.items():
                failures += not play(shape, size, side, program, found) and side == OURS
                save(options.data, results)
    return failures


def save(path: Path, results: Results) -> None:
    path.write_text(json.dumps({"machine": machine(), "results": results}))


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--only", default="", metavar="REGEX", help="shapes")
    parser.add_argument("--quick", action="store_true", help="only at N")
    parser.add_argument("--earlier", type=Path, metavar="DIR", help="for the shape ceiling")
    parser.add_argument("--add", action="store_true", help="keep the figures of other shapes")
    parser.add_argument("--report", action="store_true", help="measure nothing, write the page")
    parser.add_argument("--data", type=Path, default=BUILD / "fleets.json", help="figures")
    parser.add_argument("--out", type=Path, default=servers.REPOSITORY / "docs/benchmarks.md")
    options = parser.parse_args()
    is_kept = options.add and options.data.exists()
    kept = json.loads(options.data.read_text())["results"] if is_kept else {}
    failures = 0 if options.report else run(options, kept)
    data = json.loads(options.data.read_text())
    where = "measured on {date}: {cpu}, {memory} memory, Python {python}.".format(**data["machine"])
    lines = [*ceiling_table(data["results"]), "", f"Medians of {CEILING_ROUNDS} runs, {where}"]
    print(*fleet_table(data["results"]), "", *lines, sep="\n")
    if options.earlier:
        print("\nThe earlier release:", *ceiling_table(data["results"], EARLIER), sep="\n")
    if "ceiling" in data["results"] and not options.quick:
        sections.write(options.out, "ceilings", lines)
    return int(failures > 0)


if __name__ == "__main__":
    sys.exit(main())
