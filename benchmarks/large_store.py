"""Measure time and memory of one member at a usual size and at ten times that size.

Writes its table into docs/benchmarks.md. It needs 15 GB of free disk space.
"""

import asyncio
import subprocess
import time
from collections.abc import Callable

import corum
import measure
import sections
from clusters import Peak, own_mib
from run import machine
from support import servers

MIB = 1 << 20
LONG_S = 600.0
FLAGS = ("--quota-backend-bytes=17179869184",)
FOLDER = servers.REPOSITORY / ".build" / "bench-data"
PAGE = servers.REPOSITORY / "docs" / "benchmarks.md"
AT_ONCE = 500

Write = Callable[[str, int], None]
"""Creates a number of things at an endpoint."""


def generate(endpoint: str, words: str) -> None:
    """Run the load generator."""
    command = [str(measure.LOADGEN), "-endpoint", endpoint, *words.split()]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL, timeout=LONG_S)


def fill(endpoint: str, words: str) -> None:
    """Write keys, 100 in a transaction unless `words` say otherwise."""
    generate(endpoint, f"-load fill -clients 20 {words}")


def repeat(endpoint: str, number: int, call: Callable[[corum.AsyncClient], object]) -> None:
    """Make the same call `number` times."""

    async def run() -> None:
        async with corum.AsyncClient(endpoint, timeout_s=LONG_S) as client:
            for done in range(0, number, AT_ONCE):
                await asyncio.gather(*(call(client) for _ in range(min(AT_ONCE, number - done))))

    asyncio.run(run())


def grant(endpoint: str, number: int) -> None:
    repeat(endpoint, number, lambda client: client.lease(3_600))


SIZES: dict[str, tuple[int, Write]] = {
    "keys of 256 B": (1_000_000, lambda at, n: fill(at, f"-keys {n}")),
    "values of 1 MiB": (400, lambda at, n: fill(at, f"-keys {n} -batch 1 -value-bytes {MIB}")),
    "watchers": (10_000, lambda at, n: generate(at, f"-load watch-idle -watchers {n}")),
    "leases": (10_000, grant),
    "changes of one key": (100_000, lambda at, n: repeat(at, n, lambda c: c.put("k", bytes(256)))),
}


def row(name: str, number: int, write: Write) -> str:
    """Write into a fresh member, kill it and start it again."""
    servers.remove_folder(FOLDER)
    try:
        with servers.running(servers.ours(), FOLDER, *FLAGS) as server:
            peak, began = Peak(server.pid), time.monotonic()
            write(server.endpoint, number)
            written = f"{time.monotonic() - began:,.1f} s | {peak.stop():,.0f} MiB"
            server.kill()
            began = time.monotonic()
            server.start(timeout_s=LONG_S)
            restarted = f"{time.monotonic() - began:.1f} s | {own_mib(server.pid):,.0f} MiB"
    finally:
        servers.remove_folder(FOLDER)
    return f"| {number:,} {name} | {written} | {restarted} |"


def main() -> None:
    lines = ["Measured on {date}: {cpu}, {memory} memory.".format(**machine()), ""]
    lines.append("| size | time to create | most memory | start after kill -9 | memory then |")
    lines.append("|---|---|---|---|---|")
    for name, (usual, write) in SIZES.items():
        for number in (usual, 10 * usual):
            lines.append(row(name, number, write))
            print(lines[-1], flush=True)
    sections.write(PAGE, "sizes", lines, "## Large stores\n\n    make bench-sizes")


if __name__ == "__main__":
    main()
