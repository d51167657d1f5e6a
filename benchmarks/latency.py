"""What a caller waits for, on three members whose disks and links take time; needs strace.

    python benchmarks/latency.py --only '1 ms.*get'

Both clusters run at once, and take turns under the load.
"""

import argparse
import os
import re
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import product
from pathlib import Path
from statistics import median

import corum
from loads import Load
from measure import LOADGEN, generate, go_etcd
from runner import Runner, in_turns, scratch
from sections import Table, spread
from support.servers import Program, Server, free_port, ours

DELAY = LOADGEN.with_name("delay")
SYNC_MS = 2
ROUND_TRIPS_MS = (1, 20)
REQUESTS = {"put": "-load put -keys 1000", "get": "-load range -keys 1000"}
CALLERS = (1, 20)
PLACES = ("leader", "follower")
SLOW_SYNCS = (
    *("strace", "-D", "-f", "--seccomp-bpf", "-o", os.devnull, "-e", "trace=fsync,fdatasync"),
    *("-e", f"inject=fsync,fdatasync:delay_enter={SYNC_MS * 1_000}"),
)
"""The filter keeps strace from stopping the member at any other system call."""

RUNNER = Runner(__doc__, "latency")
RUNNER.option(
    "--only", default="", quick="1 ms.*leader", metavar="REGEX", help="rows", is_free=True
)
RUNNER.option("--seconds", type=float, default=1.5, quick=1, help="of each load")


@contextmanager
def cluster(program: Program, round_trip_ms: int, folder: Path) -> Iterator[dict[str, Server]]:
    """Start three members behind a relay, and yield the leader and a follower."""
    members = [Server(program, folder / n, name=n, wrapper=SLOW_SYNCS) for n in ("a", "b", "c")]
    listed = ",".join(f"{member.name}={member.peer_url}" for member in members)
    routes = []
    for member in members:
        inner = f"127.0.0.1:{free_port()}"
        member.flags = [f"--listen-peer-urls=http://{inner}", f"--initial-cluster={listed}"]
        routes.append(f"127.0.0.1:{member.peer_port}={inner}")
    with ExitStack() as stack:
        argv = [DELAY, f"{round_trip_ms / 2}ms", *routes]
        relay = stack.enter_context(subprocess.Popen(argv, stdout=subprocess.PIPE))
        stack.callback(relay.kill)
        relay.stdout.readline()
        for member in members:
            stack.callback(member.spawn().kill)
        for member in members:
            member.wait_ready()
        generate(members[0].endpoint, [], Load("", "", "-load fill -keys 1000"), False)
        yield {place_of(member): member for member in members}


def place_of(member: Server) -> str:
    with corum.Client(member.endpoint) as client:
        status = client.status()
    return "leader" if status.leader == status.header.member_id else "follower"


def cells(sides: dict[str, Server], words: str, options: argparse.Namespace) -> list[str]:
    """Return the median times of corum's member and etcd's, and the ratio."""
    load = Load("", "", f"{words} -connections 1 -seconds {options.seconds} -warmup 0.3")

    def median_ms(side: str) -> float:
        return generate(sides[side].endpoint, [], load, False)["p50_us"] / 1_000

    runs = in_turns(sides, options.rounds, median_ms, f"{words}, ms of ").values()
    ratios = (our / their for our, their in zip(*runs, strict=True))
    return [*(f"{median(side):.2f} ms" for side in runs), spread(ratios, 2)]


def main() -> None:
    options = RUNNER.parse()
    table = Table(("round trip", "request", "callers", "at", "corum", "etcd", "ratio"), names=4)
    for trip_ms in ROUND_TRIPS_MS:
        rows = product([f"{trip_ms} ms"], REQUESTS, map(str, CALLERS), PLACES)
        if not (chosen := [row for row in rows if re.search(options.only, " | ".join(row))]):
            continue
        with scratch() as folder, ExitStack() as stack:
            clusters = {
                program.name: stack.enter_context(cluster(program, trip_ms, folder / program.name))
                for program in (ours(), go_etcd())
            }
            for trip, request, callers, place in chosen:
                sides = {name: members[place] for name, members in clusters.items()}
                words = f"{REQUESTS[request]} -clients {callers}"
                table.add(trip, request, callers, place, *cells(sides, words, options))
    RUNNER.report(table)


if __name__ == "__main__":
    main()
