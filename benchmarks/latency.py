"""What a caller waits for, on three members whose disks and links take time; needs strace.

    python benchmarks/latency.py                     all rows; rewrites docs/benchmarks.md
    python benchmarks/latency.py --only '1 ms.*get'  some rows; only prints

Both clusters run at once, and take turns under the load.
"""

import argparse
import os
import re
import statistics
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import product
from pathlib import Path

import corum
import sections
from loads import NEWEST, OURS, Load
from measure import LOADGEN, generate
from run import machine, programs
from support.servers import REPOSITORY, Program, Server, free_port, remove_folder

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


@contextmanager
def cluster(program: Program, round_trip_ms: int, folder: Path) -> Iterator[dict[str, Server]]:
    """Start three members behind a relay, and yield the leader and a follower."""
    remove_folder(folder)
    members = [Server(program, folder / n, name=n, wrapper=SLOW_SYNCS) for n in ("a", "b", "c")]
    listed = ",".join(f"{member.name}={member.peer_url}" for member in members)
    routes = []
    for member in members:
        inner = f"127.0.0.1:{free_port()}"
        member.flags = [f"--listen-peer-urls=http://{inner}", f"--initial-cluster={listed}"]
        routes.append(f"127.0.0.1:{member.peer_port}={inner}")
    with ExitStack() as stack:
        stack.callback(remove_folder, folder)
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


def row(sides: list[Server], words: str, rounds: int) -> list[str]:
    """Return the cells for corum's member and etcd's: their median times, and the ratio."""
    load = Load("", "", f"{words} -connections 1 -seconds 1.5 -warmup 0.3")
    pairs = [
        [generate(side.endpoint, [], load, False)["p50_us"] / 1_000 for side in sides]
        for _ in range(rounds)
    ]
    times = [f"{statistics.median(side):.2f} ms" for side in zip(*pairs, strict=True)]
    return [*times, sections.spread((ours / theirs for ours, theirs in pairs), 2)]


def table(only: str, rounds: int) -> Iterator[str]:
    yield "| round trip | request | callers | at | corum | etcd | ratio |"
    yield "|---|---|---|---|---|---|---|"
    for round_trip_ms in ROUND_TRIPS_MS:
        with ExitStack() as stack:
            folder = REPOSITORY / ".build/bench-data"
            clusters = [
                stack.enter_context(cluster(program, round_trip_ms, folder / program.name))
                for program in programs([OURS, NEWEST])
            ]
            for request, callers, place in product(REQUESTS, CALLERS, PLACES):
                title = f"| {round_trip_ms} ms | {request} | {callers} | {place} |"
                if re.search(only, title):
                    words = f"{REQUESTS[request]} -clients {callers}"
                    cells = row([one[place] for one in clusters], words, rounds)
                    yield f"{title} {' | '.join(cells)} |"


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--only", default="", metavar="REGEX", help="rows of the table")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    lines = ["Measured on {date}: {cpu}, {memory} memory, Python {python}.".format(**machine()), ""]
    for line in table(options.only, options.rounds):
        print(line, flush=True)
        lines.append(line)
    if len(sys.argv) == 1:
        sections.write(REPOSITORY / "docs/benchmarks.md", "latency", lines)


if __name__ == "__main__":
    main()
