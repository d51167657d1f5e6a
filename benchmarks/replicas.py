"""Measure what read replicas cost the leader of three members.

    python benchmarks/replicas.py                  1, 2 and 4 replicas; needs strace
    python benchmarks/replicas.py --replicas 1 --seconds 1

All share one machine. The figures are CPU time per request, with 100 writers at the leader or 200
linearizable readers at each replica. The leader's time per read includes its heartbeats. A slow,
frozen or dead replica leaves its share of the cores to the others, so the rate of puts can rise.
"""

import argparse
import sys
import time
from collections.abc import Iterator

import clusters
import corum
from corum.cluster.process import LocalMember
from large_store import FOLDER
from loads import OURS, Load, Scene
from measure import SETTLE_S, Figures, cpu_s, generate
from run import programs
from support.slow_syncs import slow_syncs

PROJECTION = """\
A projection, not a measurement, for one core per member. It takes the costs of a read from the \
first row with replicas, and a replica's cost per put from the last."""
PROJECTED = (1, 2, 4, 8)
READERS = 200
KEYS = "-keys 10000"
SLOW_MS = 200


class Bench:
    def __init__(self, cluster: corum.LocalCluster, seconds: float) -> None:
        self.cluster = cluster
        self.leader = cluster.members[cluster.leader()]
        self.replicas: list[LocalMember] = []
        self._seconds = seconds

    def rest(self) -> None:
        """Wait until all have caught up."""
        self.cluster.wait_ready()
        time.sleep(SETTLE_S)

    def run(self, words: str, at: list[LocalMember]) -> Figures:
        """Run a load. `cpu_us` is that of the members `at`, and `leader_us` the leader's."""
        load = Load("", "", f"{words} {KEYS} -pinned -seconds {self._seconds} -warmup 0.5")
        pids = [member.pid for member in at]
        before = {pid: cpu_s(pid) for pid in (*pids, self.leader.pid)}
        found = generate(",".join(member.endpoint for member in at), pids, load, quick=False)
        spent = {pid: cpu_s(pid) - earlier for pid, earlier in before.items()}
        if self.cluster.leader() != self.leader.name:
            sys.exit("the leader has changed: run this on a quiet machine")
        share = spent[self.leader.pid] / sum(spent[pid] for pid in pids)
        return found | {"leader_us": found["cpu_us"] * share}

    def puts(self) -> Figures:
        return self.run("-load put -clients 100 -connections 4", [self.leader])

    def reads(self, at: list[LocalMember]) -> Figures:
        return self.run(f"-load range -clients {READERS * len(at)} -connections {4 * len(at)}", at)


def costs(bench: Bench, counts: list[int]) -> Iterator[str]:
    yield "| replicas | leader, per put | for each replica | replica, per read | leader, per replica read | share |"  # noqa: E501
    yield "|---|---|---|---|---|---|"
    bench.puts()  # the first run also grows the files
    alone_us = bench.puts()["cpu_us"]
    yield f"| 0 | {alone_us:.1f} µs | | | | |"
    reads: list[Figures] = []
    each_us = 0.0
    for count in counts:
        while len(bench.replicas) < count:
            bench.replicas.append(bench.cluster.add(f"r{len(bench.replicas) + 1}", replica=True))
        bench.rest()
        reads.append(read := bench.reads(bench.replicas))
        put_us = bench.puts()["cpu_us"]
        each_us = (put_us - alone_us) / count
        figures_us = (put_us, each_us, read["cpu_us"], read["leader_us"])
        cells = " | ".join(f"{us:.1f} µs" for us in figures_us)
        yield f"| {count} | {cells} | {read['leader_us'] / read['cpu_us']:.0%} |"
    yield from projection(alone_us, each_us, reads[0])


def projection(put_us: float, each_us: float, read: Figures) -> Iterator[str]:
    """`read` is from the run with the fewest replicas, which is closest to a core for each."""
    yield from ("", PROJECTION, "")
    yield "| replicas | reads per second | which take of the leader's core | or puts per second |"
    yield "|---|---|---|---|"
    for count in PROJECTED:
        reads = 1e6 / max(read["cpu_us"] / count, read["leader_us"])  # until the leader is full
        puts = 1e6 / (put_us + count * each_us)
        share = reads * read["leader_us"] / 1e6
        yield f"| {count} | {round(reads, -3):,.0f} | {share:.0%} | {round(puts, -3):,.0f} |"


def faults(bench: Bench) -> Iterator[str]:
    def row(state: str) -> str:
        found = bench.puts()
        waits = " | ".join(f"{found[name] / 1_000:.1f} ms" for name in ("p50_us", "p99_us"))
        return f"| {state} | {found['rate']:,.0f} | {waits} | {found['cpu_us']:.1f} µs |"

    cluster, victim = bench.cluster, bench.replicas[0]
    yield f"| one of {len(bench.replicas)} replicas | puts per second | median | p99 | leader |"
    yield "|---|---|---|---|---|"
    yield row("is healthy")
    with slow_syncs(victim.pid, SLOW_MS):
        yield row(f"takes {SLOW_MS} ms per sync")
    cluster.wait_ready()
    cluster.pause(victim.name)
    yield row("is frozen")
    cluster.kill(victim.name)
    yield row("is dead")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--replicas", type=int, nargs="+", default=[1, 2, 4])
    parser.add_argument("--seconds", type=float, default=5)
    options = parser.parse_args()
    flags = (f"--max-learners={max(options.replicas)}", "--quota-backend-bytes=8589934592")
    (program,) = programs([OURS])
    with clusters.fresh(program, Scene("replicas", (), flags, members=3), FOLDER) as cluster:
        bench = Bench(cluster, options.seconds)
        bench.run("-load fill", [bench.leader])
        for table in (costs(bench, sorted(options.replicas)), faults(bench)):
            print()
            for line in table:
                print(line, flush=True)


if __name__ == "__main__":
    main()
