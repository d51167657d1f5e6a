"""Go etcd and corum under the loads of large installations (go/fleet), each at N and 10 N.

    python benchmarks/fleets.py                      all shapes; rewrites docs/benchmarks.md
    python benchmarks/fleets.py --only resume        one shape; only prints
    python benchmarks/fleets.py --earlier DIR        also the release whose commands are in DIR

The shape `ceiling` saturates the cluster with one kind of request after the other. The CPU time of
the busiest thread per request bounds the rate on any number of cores.
"""

import argparse
import contextlib
import json
import re
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric import rsa

import production_loads
import sections
from loads import NEWEST, OURS, Scene
from measure import LOAD_TIMEOUT_S, LOADGEN, TICKS_PER_S, Figures
from plots import number
from support import servers
from support.production import Production

FLEET = LOADGEN.with_name("fleet")
EARLIER = "earlier"
SAMPLE_S = 0.25
SHAPES = {
    "watchers": (2_000, "watchers of distinct keys", ""),
    "fanout": (200, "watchers of one prefix", ""),
    "resume": (2_000, "watchers that resume", ""),
    "sessions": (200, "sessions", "-ttl=10"),
    "leases": (10_000, "leases", "-ttl=60"),
    "expiry": (10_000, "leases that expire", "-ttl=60"),
    "connect": (500, "connections at once", ""),
    "kube": (500, "Kubernetes nodes", ""),
    "reads": (10_000, "keys, read singly", ""),
    "store": (100, "MB of data", ""),
    "ceiling": (60, "callers", ""),
}
"""N, what it counts, and further arguments of the load."""
TROUBLES = ("lost", "missing", "repeated", "elections")
Results = dict[tuple[str, int, str], dict[str, Figures]]  # shape, size and phase -> program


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
            [spent_s - before.get(pid, 0) for pid, spent_s in now.items()]
            for now, before in zip((self._process_s, self._thread_s), self._before, strict=True)
        )
        return {"cpu_s": sum(processes), "thread_s": max(threads)}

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
        "timeout", str(LOAD_TIMEOUT_S), FLEET, f"-certs={cluster.folder}", f"-shape={shape}",
        f"-n={size}", "-endpoints=" + ",".join(member.client_url for member in members),
        *SHAPES[shape][2].split(),
    ]  # fmt: skip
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
        print(f"{shape} {size} FAILED with status {load.returncode}", flush=True)


def per_operation_us(figures: Figures, name: str) -> float:
    return figures[name] / max(1, figures["ops"]) * 1e6


def fleet_table(results: Results) -> list[str]:
    lines = [
        "| load | phase | CPU | seconds: corum, etcd | longest put: corum, etcd | trouble |",
        "|---|---|---|---|---|---|",
    ]
    for (shape, size, phase), found in results.items():
        if shape == "ceiling" or not found.keys() >= {OURS, NEWEST}:
            continue
        pair = found[OURS], found[NEWEST]
        ours, theirs = (per_operation_us(one, "cpu_s") for one in pair)
        times = [", ".join(f"{one[name]:.1f}" for one in pair) for name in ("wall", "probe")]
        trouble = "; ".join(
            f"{side}: {name} {one[name]:,}"
            for side, one in zip(("corum", "etcd"), pair, strict=True)
            for name in TROUBLES
            if one.get(name)
        )
        cells = (f"{size:,} {SHAPES[shape][1]}", phase, f"{ours / theirs:.2f}", *times, trouble)
        lines.append(f"| {' | '.join(cells)} |")
    return lines


def ceiling_table(results: Results) -> list[str]:
    lines = [
        "| request | busiest thread, µs | ceiling per second | the earlier release, µs | "
        "CPU of all members, µs: corum, etcd |",
        "|---|---|---|---|---|",
    ]
    for (shape, _, phase), found in results.items():
        if shape != "ceiling" or OURS not in found:
            continue
        thread_us = per_operation_us(found[OURS], "thread_s")
        earlier = number(per_operation_us(found[EARLIER], "thread_s")) if EARLIER in found else ""
        sides = (found[name] for name in (OURS, NEWEST) if name in found)
        total = ", ".join(number(per_operation_us(one, "cpu_s")) for one in sides)
        cells = (phase, number(thread_us), number(round(1e6 / thread_us, -2)), earlier, total)
        lines.append(f"| {' | '.join(cells)} |")
    return lines


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--only", default="", metavar="REGEX", help="shapes")
    parser.add_argument("--quick", action="store_true", help="only at N")
    parser.add_argument("--earlier", type=Path, metavar="DIR", help="for the shape ceiling")
    options = parser.parse_args()
    folder = servers.REPOSITORY / ".build/bench-data"
    scene = Scene("fleet", (), ("--quota-backend-bytes=8000000000",), members=3)
    results: Results = {}
    for shape in filter(re.compile(options.only).search, SHAPES):
        programs = {OURS: servers.ours(), NEWEST: servers.go_newest()}
        if options.earlier and shape == "ceiling":
            programs[EARLIER] = servers.Program(OURS, (str(options.earlier.resolve() / "etcd"),))
        n = SHAPES[shape][0]
        for size in (n,) if options.quick or shape == "ceiling" else (n, 10 * n):
            for side, program in programs.items():
                with production_loads.fresh(program, scene, folder) as cluster:
                    for phase, figures in phases(cluster, shape, size):
                        print(f"{shape} {size} {phase}, {side}: {figures}", flush=True)
                        results.setdefault((shape, size, phase), {})[side] = figures
    for name, lines in (("ceilings", ceiling_table(results)), ("fleets", fleet_table(results))):
        print("\n".join(lines))
        if not (options.only or options.quick):
            sections.write(servers.REPOSITORY / "docs/benchmarks.md", name, lines)


if __name__ == "__main__":
    main()
