"""Measure puts at a healthy member while another of the three has a slow or hanging disk.

    python benchmarks/slow_disk.py                 corum and Go etcd; needs strace
    python benchmarks/slow_disk.py --programs corum --settle-s 2 --measure-s 1

The first form writes its table into docs/benchmarks.md.
"""

import argparse
import contextlib
import statistics
import sys
import time
from itertools import pairwise
from pathlib import Path

import clusters
import corum
import sections
from corum.client.errors import ClientError
from large_store import FOLDER
from loads import NEWEST, OURS, Scene
from run import machine, programs
from support.servers import Program
from support.slow_syncs import slow_syncs

PAGE = Path(__file__).parents[1] / "docs/benchmarks.md"
INTRODUCTION = "## Puts beside a slow disk\n\n    python benchmarks/slow_disk.py"
SLOW_MS = 200
HANGING_MS = 600_000
PUT_TIMEOUT_S = 1.0
FAULTS = {
    f"{SLOW_MS} ms per sync on a follower": (False, SLOW_MS),
    f"{SLOW_MS} ms per sync on the leader": (True, SLOW_MS),
    "the leader's syncs hang": (True, HANGING_MS),
}


def gaps_ms(client: corum.Client, seconds: float) -> list[float]:
    """Put one key after the other; return the times between successes."""
    times = [time.monotonic()]
    while time.monotonic() < times[0] + seconds:
        with contextlib.suppress(ClientError):
            client.put(b"key", b"value", timeout_s=PUT_TIMEOUT_S)
            times.append(time.monotonic())
    return [(end - start) * 1_000 for start, end in pairwise([*times, time.monotonic()])]


def measure(program: Program, fault: str, settle_s: float, measure_s: float) -> list[float]:
    """Return the median put before and during the fault, and the longest pause, in ms."""
    hits_leader, delay_ms = FAULTS[fault]
    with clusters.fresh(program, Scene("slow-disk", (), (), members=3), FOLDER) as cluster:
        healthy, follower = cluster.followers()
        victim = cluster.members[cluster.leader() if hits_leader else follower]
        with corum.Client(cluster.members[healthy].endpoint) as client:
            before = gaps_ms(client, measure_s)
            with slow_syncs(victim.pid, delay_ms):
                onset = gaps_ms(client, settle_s)
                during = gaps_ms(client, measure_s)
    return [statistics.median(before), statistics.median(during), max(onset + during)]


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--programs", default=f"{OURS},{NEWEST}")
    parser.add_argument("--settle-s", type=float, default=10)
    parser.add_argument("--measure-s", type=float, default=3)
    options = parser.parse_args()
    lines = [
        "Measured on {date}: {cpu}, {memory} memory.".format(**machine()),
        "",
        f"| fault | | median put before | after {options.settle_s:g} s | longest pause |",
        "|---|---|---|---|---|",
    ]
    print(*lines, sep="\n")
    for fault in FAULTS:
        for program in programs(options.programs.split(",")):
            name = OURS if program.name == OURS else f"etcd {program.version()}"
            found = measure(program, fault, options.settle_s, options.measure_s)
            lines.append(f"| {fault} | {name} | {' | '.join(f'{ms:,.1f} ms' for ms in found)} |")
            print(lines[-1], flush=True)
    if len(sys.argv) == 1:
        sections.write(PAGE, "slow-disk", lines, INTRODUCTION)


if __name__ == "__main__":
    main()
