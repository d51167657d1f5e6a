"""Compare the CPU time per operation of several installations, Go's etcd included.

    python benchmarks/turns.py .build/bin .venv/bin homes:.venv/bin --loads resting,kube

A machine's speed can change by 20 % between two runs. So all clusters run at once, and their
clients take turns every 0.1 s. Loads that leave the machine mostly idle need no turns.

Only the clients are paused, because a paused member would miss its deadlines. A cluster's
heartbeats and commits during the others' turns count, so compare figures within one run only.
"""

import json
import select
import signal
import subprocess
import sys
import tempfile
import time
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from statistics import geometric_mean, median

import home_loads
import production_loads
from loads import IDLE, IN_A_HOME, PRODUCTION, Load, Scene
from measure import LoadFailed, cpu_s, go_etcd, machine_mib
from runner import Runner, listed, note, orders, show
from sections import Table, spread
from support.servers import Program, ServerFailed

TURN_S = 0.1
BUSY_S = 6.0
FILL_SETTLE_S = 3.0
"""Time for the last cluster to commit and back up the keys that its client begins with."""
HOMES = "homes:"
SCENES = {scene.name: scene for scene in (IDLE, *PRODUCTION)}
Client = subprocess.Popen[bytes]

RUNNER = Runner(__doc__, "at rest")
RUNNER.option(
    "sides",
    nargs="+",
    metavar="[homes:]BIN",
    help="a folder of commands: three plain members, or machines of `corum init --backup`",
)
RUNNER.option("--loads", type=listed(), default=["kube"], help=f"some of {','.join(SCENES)}")
RUNNER.option("--seconds", type=float, quick=1, help="of each cluster's load in a round")


@dataclass(frozen=True)
class Cluster:
    pids_by_url: dict[str, int]
    folder: Path

    def cpu_s(self) -> float:
        return sum(map(cpu_s, self.pids_by_url.values()))

    def memory_mib(self) -> float:
        """Return the memory of the machine that needs most."""
        return max(map(machine_mib, self.pids_by_url.values()))


@dataclass(frozen=True)
class Result:
    cpu_us: float
    """Per operation, or per second at rest."""
    memory_mib: float


def command_of(side: str) -> Path:
    name = "corum" if side.startswith(HOMES) else "etcd"
    return Path(side.removeprefix(HOMES)).absolute() / name


@contextmanager
def running(side: str, scene: Scene, folder: Path) -> Iterator[Cluster]:
    kind = home_loads if side.startswith(HOMES) else production_loads
    with kind.fresh(Program(side, (str(command_of(side)),)), scene, folder) as started:
        yield Cluster(kind.pids_by_url(started), folder)


@contextmanager
def waiting_client(cluster: Cluster, load: Load, length_s: float) -> Iterator[Client]:
    """Start a client that fills the cluster, and begins its load when its input is closed."""
    words = [*load.words.split(), f"-for={length_s}s", "-wait"]
    command = production_loads.command_at(cluster.pids_by_url, cluster.folder, *words)
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as client:
        try:
            next_line(client)
            yield client
        finally:
            client.kill()


def next_line(client: Client) -> bytes:
    if line := client.stdout.readline():
        return line
    raise LoadFailed(f"realload exited with status {client.wait()}")


def take_turns(clients: list[Client]) -> None:
    """Let one client run at a time, until each has printed its result."""
    waiting = deque(clients)
    while waiting:
        client = waiting.popleft()
        client.stdin.close()
        client.send_signal(signal.SIGCONT)
        has_finished, _, _ = select.select([client.stdout], [], [], TURN_S)
        if not has_finished:
            client.send_signal(signal.SIGSTOP)
            waiting.append(client)


def at_rest(clusters: list[Cluster], length_s: float) -> list[float]:
    """Return each cluster's CPU seconds per second."""
    before = [cluster.cpu_s() for cluster in clusters]
    time.sleep(length_s)
    return [(c.cpu_s() - start) / length_s for c, start in zip(clusters, before, strict=True)]


def under_load(clusters: list[Cluster], load: Load, length_s: float) -> list[float]:
    """Return each cluster's CPU seconds per operation."""
    is_paced = "-pause" in load.words
    total_s = length_s if is_paced else length_s * len(clusters)
    with ExitStack() as stack:
        clients = [stack.enter_context(waiting_client(c, load, total_s)) for c in clusters]
        time.sleep(FILL_SETTLE_S)
        before = [cluster.cpu_s() for cluster in clusters]
        if is_paced:
            for client in clients:
                client.stdin.close()
        else:
            take_turns(clients)
        counts = [json.loads(next_line(client))["ops"] for client in clients]
        return [
            (cluster.cpu_s() - start) / count
            for cluster, start, count in zip(clusters, before, counts, strict=True)
        ]


def one_round(sides: list[str], scene: Scene, length_s: float) -> list[Result]:
    (load,) = scene.loads
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        clusters = [
            stack.enter_context(running(side, scene, Path(folder, str(number))))
            for number, side in enumerate(sides)
        ]
        if scene is IDLE:
            costs_s = at_rest(clusters, length_s)
        else:
            costs_s = under_load(clusters, load, length_s)
        return [Result(s * 1e6, c.memory_mib()) for s, c in zip(costs_s, clusters, strict=True)]


def compare(sides: list[str], scene: Scene, rounds: int, length_s: float) -> list[list[Result]]:
    """Return the rounds of each side. Each round has fresh clusters."""
    results: list[list[Result]] = [[] for _ in sides]
    for number, places in enumerate(orders(range(len(sides)), rounds), 1):
        note(f"{scene.name}: round {number} of {rounds}")
        found = one_round([sides[place] for place in places], scene, length_s)
        for place, result in zip(places, found, strict=True):
            results[place].append(result)
    return results


def figures(runs: list[Result], first: list[Result], digits: int) -> tuple[float, str, float]:
    """Return the µs of CPU, their ratio to the first side's, and the MiB."""
    ratios = [run.cpu_us / other.cpu_us for run, other in zip(runs, first, strict=True)]
    return (
        geometric_mean(run.cpu_us for run in runs),
        spread(ratios, digits, mean=geometric_mean),
        median(run.memory_mib for run in runs),
    )


def rest_table(results: list[list[Result]]) -> Table:
    """Return the page's table, for the three sides of the page's command."""
    table = Table(("three idle machines", "CPU, ms per second", "over etcd's", "MiB of a machine"))
    titles = (f"etcd {go_etcd().version()}", "corum", "homes with a backup")
    for title, runs in zip(titles, results, strict=True):
        cpu_us, ratio, mib = figures(runs, results[0], 2)
        table.add(title, f"{cpu_us / 1e3:.1f}", 1 if runs is results[0] else ratio, f"{mib:.0f}")
    return table


def default_length_s(scene: Scene) -> float:
    is_quiet = scene is IDLE or "-pause" in scene.loads[0].words
    return production_loads.IDLE_S if is_quiet else BUSY_S


def main() -> None:
    given = RUNNER.parse()
    for side in given.sides:
        if not command_of(side).exists():
            RUNNER.error(f"{command_of(side)} does not exist")
    for name in given.loads:
        if name not in SCENES:
            RUNNER.error(f"unknown load {name}: choose from {', '.join(SCENES)}")
        if SCENES[name] not in IN_A_HOME and any(s.startswith(HOMES) for s in given.sides):
            RUNNER.error(f"{name} creates its own users, so it runs on plain members only")
    for scene in (SCENES[name] for name in given.loads):
        length_s = given.seconds or default_length_s(scene)
        try:
            results = compare(given.sides, scene, given.rounds, length_s)
        except (LoadFailed, ServerFailed) as error:
            sys.exit(str(error))
        table = Table((scene.name, "CPU, µs", "over the first", "MiB of a machine"))
        for side, runs in zip(given.sides, results, strict=True):
            cpu_us, ratio, mib = figures(runs, results[0], 3)
            table.add(side, f"{cpu_us:,.0f}", ratio, f"{mib:.1f}")
        show(table)
        if RUNNER.writes_page:
            RUNNER.report(rest_table(results))


if __name__ == "__main__":
    main()
