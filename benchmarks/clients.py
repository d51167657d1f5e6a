"""corum's Python clients beside etcd3 and aetcd: operations per second and CPU per operation.

    make bench-client                       BENCH="--quick" for one short round

Each pair runs the same load in turns, each in a process of its own, against a real member. With
--no-member, a server answers from memory at once (`client_stub`), so that only the clients cost
time. Foreign libraries live in their own environments below .build/clients.
"""

import argparse
import contextlib
import json
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "benchmarks")]

import sections  # noqa: E402
from client_worker import EVENTS, EVENTS_PREFIX, RANGE_KEYS, RANGE_PREFIX, VALUE  # noqa: E402
from run import machine  # noqa: E402
from support import servers  # noqa: E402
from support.foreign_clients import PACKAGES, python_with  # noqa: E402

HERE = Path(__file__).resolve().parent
PAGE = ROOT / "docs" / "benchmarks.md"
PAIRS = (("corum", "etcd3"), ("corum-async", "aetcd"))
TITLES = {"corum": "corum.Client", "corum-async": "corum.AsyncClient"}
RUN_TIMEOUT_S = 120
COMMAND_RUNS = 100


@dataclass(frozen=True)
class Load:
    name: str
    title: str
    callers: dict[str, int]  # by library that is compared with


LOADS = (
    Load("put", "put, one caller", {"etcd3": 1, "aetcd": 1}),
    Load("put", "put, many callers", {"etcd3": 8, "aetcd": 64}),
    Load("get", "get, one caller", {"etcd3": 1, "aetcd": 1}),
    Load("get", "get, many callers", {"etcd3": 8, "aetcd": 64}),
    Load("range", "range of 10,000 keys (keys)", {"etcd3": 1, "aetcd": 1}),
    Load("watch", "20,000 past events (events)", {"etcd3": 1, "aetcd": 1}),
)


@dataclass
class Row:
    """Medians over the rounds: rates per second, CPU in µs per operation, and their ratios."""

    load: Load
    mine: str
    other: str
    figures: list[tuple[float, float, float, float]]  # my rate, my CPU, the other's, by round

    def median(self, of: int) -> float:
        return statistics.median(figures[of] for figures in self.figures)

    @property
    def rate_ratio(self) -> float:
        return statistics.median(mine / other for mine, _, other, _ in self.figures)

    @property
    def cpu_ratio(self) -> float:
        return statistics.median(other / mine for _, mine, _, other in self.figures)


def python_of(library: str, given: str | None) -> str:
    """The Python with the library; foreign ones get an environment of their own."""
    return str(python_with(library, given)) if library in PACKAGES else sys.executable


def measure(python: str, library: str, load: Load, callers: int, seconds: float, port: int):
    """(operations per second, CPU µs per operation)."""
    words = [python, str(HERE / "client_worker.py"), library, load.name, str(callers)]
    words += [str(seconds), "127.0.0.1", str(port)]
    ran = subprocess.run(words, capture_output=True, text=True, check=False, timeout=RUN_TIMEOUT_S)
    if ran.returncode:
        raise SystemExit(f"{library} {load.title}: {ran.stderr[-2_000:]}")
    found = json.loads(ran.stdout.splitlines()[-1])
    done = found["operations"]
    return done / found["s"], found["cpu_s"] / done * 1e6


@contextlib.contextmanager
def stub() -> Iterator[int]:
    words = [sys.executable, str(HERE / "client_stub.py")]
    process = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    assert process.stdin is not None
    assert process.stdout is not None
    try:
        yield int(process.stdout.readline())
    finally:
        process.stdin.close()
        process.stdout.close()
        process.wait(10)


@contextlib.contextmanager
def member(program: servers.Program) -> Iterator[int]:
    """A real one with the keys that the loads read; it need not wait for the disk."""
    from corum import Client
    from corum.client.requests import put

    with (
        tempfile.TemporaryDirectory() as folder,
        servers.running(program, Path(folder) / "member", "--unsafe-no-fsync") as server,
    ):
        with Client(server.endpoint) as client:
            for prefix, count in ((RANGE_PREFIX, RANGE_KEYS), (EVENTS_PREFIX, EVENTS)):
                for first in range(0, count, 100):
                    names = (prefix + b"%06d" % n for n in range(first, first + 100))
                    client.txn((), [put(name, VALUE) for name in names])
        yield server.client_port


def play(name: str, port: int, options: argparse.Namespace) -> Iterator[Row]:
    for load in LOADS:
        for mine, other in PAIRS:
            if options.only and options.only not in (load.name, other):
                continue
            row = Row(load, mine, other, [])
            callers = load.callers[other]
            for _ in range(options.rounds):
                pair = [
                    measure(python_of(one, options.etcd3_python), one, load, callers,
                            options.seconds, port)
                    for one in (mine, other)
                ]  # fmt: skip
                row.figures.append((*pair[0], *pair[1]))
            print(
                f"{name:10} {load.title:28} {mine:12} {row.median(0):10,.0f}/s "
                f"{row.median(1):7.2f} us | {other:6} {row.median(2):10,.0f}/s "
                f"{row.median(3):7.2f} us | rate x {row.rate_ratio:.2f}, CPU x {row.cpu_ratio:.2f}",
                flush=True,
            )
            yield row


def start_to_exit(words: list[str]) -> tuple[float, float]:
    """(wall, CPU) milliseconds of one command."""
    before, begin = resource.getrusage(resource.RUSAGE_CHILDREN), time.perf_counter()
    subprocess.run(words, check=True, capture_output=True, timeout=RUN_TIMEOUT_S)
    wall, after = time.perf_counter() - begin, resource.getrusage(resource.RUSAGE_CHILDREN)
    cpu = after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
    return wall * 1e3, cpu * 1e3


def commands(program: servers.Program, port: int) -> dict[str, tuple[float, float]]:
    """Medians of `etcdctl get` of one key, with corum's command and Go's in turns."""
    tools = {
        "corum": Path(sys.executable).with_name("etcdctl"),
        "Go": Path(program.argv[0]).with_name("etcdctl"),
    }
    taken: dict[str, list[tuple[float, float]]] = {name: [] for name in tools}
    for run in range(COMMAND_RUNS + 1):
        for name, tool in tools.items():
            figures = start_to_exit([str(tool), f"--endpoints=127.0.0.1:{port}", "get", "k"])
            if run:  # the first one reads the files from disk
                taken[name].append(figures)
    found: dict[str, tuple[float, float]] = {}
    for name, runs in taken.items():
        wall, cpu = (statistics.median(figures[of] for figures in runs) for of in (0, 1))
        found[name] = wall, cpu
        print(f"etcdctl get, {name}: {wall:.1f} ms, {cpu:.1f} ms CPU", flush=True)
    return found


def page(
    rows: list[Row], shell: dict[str, tuple[float, float]], options: argparse.Namespace
) -> None:
    about = "Medians of {rounds} rounds, measured on {date}: {cpu}, Python {python}."
    lines = [
        about.format(rounds=options.rounds, **machine()),
        "",
        "| load | client | per second | against | times its rate | share of its CPU |",
        "|---|---|---|---|---|---|",
        *(
            f"| {row.load.title} | `{TITLES[row.mine]}` | {row.median(0):,.0f} | {row.other} "
            f"| {sections.spread((mine / other for mine, _, other, _ in row.figures), 1)} "
            f"| {sections.spread((mine / other for _, mine, _, other in row.figures), 2)} |"
            for row in rows
        ),
        "",
        f"`etcdctl get` of one key takes {shell['corum'][0]:.1f} ms, and Go's "
        f"{shell['Go'][0]:.1f} ms (medians of {COMMAND_RUNS} runs in turns).",
    ]
    sections.write(PAGE, "clients", lines)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=2.0)
    parser.add_argument("--quick", action="store_true", help="one short round; the page stays")
    parser.add_argument("--only", help="a load, a library, or etcdctl")
    parser.add_argument("--no-member", action="store_true", help="use the stub; the page stays")
    parser.add_argument("--etcd3-python", help="make the foreign environments with this Python")
    options = parser.parse_args()
    if options.quick:
        options.rounds, options.seconds = 1, 1.0
    program = servers.go_newest() or servers.go35()
    if program is None or options.no_member:
        with stub() as port:
            list(play("stub", port, options))
        return
    with member(program) as port:
        rows = list(play(f"etcd {program.version()}", port, options))
        shell = commands(program, port) if options.only in (None, "etcdctl") else {}
    if not options.quick and not options.only:
        page(rows, shell, options)


if __name__ == "__main__":
    main()
