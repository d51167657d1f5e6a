"""Measure the longest put of one client while another client makes a large request.

    python benchmarks/pauses.py                    Go etcd and corum, one member and three
    python benchmarks/pauses.py --keys 200000      a smaller store
    python benchmarks/pauses.py --programs corum --members 1
    python benchmarks/pauses.py --in-memory --programs corum     without the disk's delays

The first and the last form write their tables into docs/benchmarks.md.
"""

import argparse
import multiprocessing
import os
import sys
import time
from collections.abc import Callable, Iterator
from itertools import islice
from multiprocessing.connection import Connection
from pathlib import Path

import clusters
import corum
import sections
from corum.client import requests
from large_store import FLAGS, FOLDER, LONG_S, MIB, PAGE, fill, grant
from loads import NEWEST, OURS, Scene
from run import machine, programs
from support.servers import Program

MEMORY = Path("/dev/shm")
PAUSE_MAX_MS = 100
TXN_PUTS = 100
PAGE_KEYS = 500
PAGES = 200
INTRODUCTION = """## Pauses during large requests

    make bench-pauses

Each cell shows another client's slowest put and, in brackets, the duration of the request."""
INTRODUCTION_IN_MEMORY = """## Pauses without a disk

    make bench-pauses BENCH="--in-memory --programs corum"

With the data in memory, only the delay that the member itself causes remains."""
AFTERWARDS_S = 2.0
"""Puts go on for this long after the request, while its changes are written to the database."""

Act = Callable[[], object]
Pauses = dict[str, tuple[float, float]]
"""By request: the longest put in ms, and the request's own time in s."""


def page_acts(client: corum.Client, keys: int) -> Iterator[tuple[str, Act]]:
    """Pages of the keys below k/. The first count of the range belongs to each act."""
    past = client.put(b"mark").header.revision
    pages = min(PAGES, keys // PAGE_KEYS)

    def read(revision: int) -> None:
        for page in range(pages):
            start = b"k/%012d" % (page * PAGE_KEYS)
            found = client.range(start, b"k0", limit=PAGE_KEYS, revision=revision, timeout_s=LONG_S)
            assert found.count == keys - page * PAGE_KEYS

    yield f"{pages} pages of {PAGE_KEYS} out of {keys:,} keys", lambda: read(0)
    yield "the same at a past revision", lambda: read(past)
    everything = [requests.get(b"k/", prefix=True)]
    yield (
        f"transaction that reads {keys:,} keys",
        lambda: client.txn(success=everything, timeout_s=LONG_S),
    )


def value_acts(client: corum.Client, values: int) -> Iterator[tuple[str, Act]]:
    """Requests after 1,000 small changes and `values` large ones."""
    since = min(client.put(b"v/small").header.revision for _ in range(1_000))
    for number in range(values):
        client.put(b"v/%04d" % number, bytes(MIB), timeout_s=LONG_S)

    def catch_up() -> None:
        with client.watch(b"v/", prefix=True, revision=since) as watch:
            for _ in islice(watch, 1_000 + values):
                pass

    yield f"watch over 1,000 small and {values:,} values of 1 MiB", catch_up
    yield (
        f"range of {values:,} values of 1 MiB",
        lambda: client.range(b"v/0", b"v/:", timeout_s=LONG_S),
    )
    yield "defragmentation of all of that", lambda: client.defragment(timeout_s=LONG_S)


def lease_acts(client: corum.Client, number: int) -> Iterator[tuple[str, Act]]:
    """Requests on `number` leases, and on one lease with as many keys."""
    grant(client.endpoints[0], number)
    lease = client.lease(3_600).lease_id
    for first in range(0, number, TXN_PUTS):
        names = range(first, first + TXN_PUTS)
        puts = [requests.put(b"l/%08d" % n, bytes(100), lease=lease) for n in names]
        client.txn(success=puts, timeout_s=LONG_S)
    yield f"list of {number:,} leases", lambda: client.leases(timeout_s=LONG_S)
    yield f"end of a lease with {number:,} keys", lambda: client.revoke(lease, timeout_s=LONG_S)


def acts(client: corum.Client, keys: int) -> Iterator[tuple[str, Act]]:
    """Yield each request after writing the data that it needs."""
    fill(client.endpoints[0], f"-prefix k/ -keys {keys} -value-bytes 100")
    yield from page_acts(client, keys)
    yield from value_acts(client, min(1_000, max(keys // 1_000, 10)))
    yield from lease_acts(client, keys // 10)
    yield f"deletion of {keys:,} keys", lambda: client.delete(b"k/", prefix=True, timeout_s=LONG_S)
    fill(client.endpoints[0], f"-prefix w/ -keys {keys} -value-bytes 100")

    def delete_watched() -> None:
        with client.watch(b"w/", prefix=True) as watch:
            client.delete(b"w/", prefix=True, timeout_s=LONG_S)
            next(iter(watch))

    yield "the same with a watcher, until it has the events", delete_watched


def put_until_told(endpoint: str, parent: Connection) -> None:
    """The second client: it reports that it has begun, and at the end its longest put in ms."""
    longest_s = 0.0
    with corum.Client(endpoint) as client:
        for _ in range(100):
            client.put(b"beside", timeout_s=LONG_S)
        parent.send(None)
        while not parent.poll(0.001):
            longest_s = max(longest_s, timed(lambda: client.put(b"beside", timeout_s=LONG_S)))
    parent.send(longest_s * 1e3)


def timed(act: Act) -> float:
    """Return the seconds until the answer, which may be the server's own timeout."""
    began = time.perf_counter()
    try:
        act()
    except corum.errors.EtcdError as error:
        if "timed out" not in str(error):
            raise
        print(error, file=sys.stderr)
    return time.perf_counter() - began


def beside_puts(endpoint: str, act: Act) -> tuple[float, float]:
    """Run `act` while another process puts."""
    time.sleep(AFTERWARDS_S)  # the data that it needs is still being written
    os.sync()
    processes = multiprocessing.get_context("spawn")
    child, parent = processes.Pipe()
    processes.Process(target=put_until_told, args=(endpoint, parent), daemon=True).start()
    parent.close()
    child.recv()
    took_s = timed(act)
    time.sleep(AFTERWARDS_S)
    child.send(None)
    return child.recv(), took_s


def measure(program: Program, members: int, keys: int, folder: Path) -> Pauses:
    """Run all requests on a fresh cluster. Both clients talk to the leader."""
    found: Pauses = {}
    with clusters.fresh(program, Scene("pauses", (), FLAGS, members=members), folder) as cluster:
        endpoint = cluster.members[cluster.leader()].endpoint
        with corum.Client(endpoint) as client:
            for name, act in acts(client, keys):
                found[name] = beside_puts(endpoint, act)
                print(f"{program.name:10} {members} {name:55} {cell(*found[name])}", flush=True)
    return found


def cell(pause_ms: float, took_s: float) -> str:
    mark = "**" if pause_ms > PAUSE_MAX_MS else ""
    return f"{mark}{pause_ms:,.0f} ms{mark} ({took_s:.2f} s)"


def table(columns: dict[str, Pauses]) -> list[str]:
    lines = ["Measured on {date}: {cpu}, {memory} memory.".format(**machine()), ""]
    lines += [f"| request | {' | '.join(columns)} |", "|---" * (len(columns) + 1) + "|"]
    for name in next(iter(columns.values())):
        lines.append(f"| {name} | {' | '.join(cell(*one[name]) for one in columns.values())} |")
    return lines


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--programs", default=f"{OURS},{NEWEST}")
    parser.add_argument("--members", type=int, nargs="+", default=[1, 3])
    parser.add_argument("--in-memory", action="store_true", help=f"keep the data in {MEMORY}")
    options = parser.parse_args()
    folder = MEMORY / f"corum-pauses-{os.getpid()}" if options.in_memory else FOLDER
    columns: dict[str, Pauses] = {}
    for members in options.members:
        for program in programs(options.programs.split(",")):
            name = OURS if program.name == OURS else f"etcd {program.version()}"
            title = f"{name}, {members} member{'s' * (members > 1)}"
            columns[title] = measure(program, members, options.keys, folder)
    if len(sys.argv) == 1:
        sections.write(PAGE, "pauses", table(columns), INTRODUCTION)
    elif sys.argv[1:] == ["--in-memory", "--programs", OURS]:
        sections.write(PAGE, "pauses-in-memory", table(columns), INTRODUCTION_IN_MEMORY)


if __name__ == "__main__":
    main()
