"""Measure `corum.recipes.Tasks` beside RQ on a Redis that syncs every write.

    make bench-script SCRIPT=task_queues                  writes its table into docs/benchmarks.md
    make bench-script SCRIPT=task_queues BENCH=--quick    only checks that it works

If they are missing, it installs RQ with pip and Redis with micromamba, both below .build.
"""

import argparse
import multiprocessing
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Generator, Iterable
from contextlib import closing, contextmanager, suppress
from importlib.metadata import version
from importlib.util import find_spec
from multiprocessing.synchronize import Barrier
from pathlib import Path
from typing import Any, Protocol

import corum
import sections
from corum.recipes import Session, Tasks
from large_store import FOLDER
from loads import OURS
from run import machine, programs
from support import servers
from support.waiting import until

PAGE = Path(__file__).parents[1] / "docs/benchmarks.md"
INSTALLED = FOLDER.with_name("bench-rq")
RQ = ["rq==3.1.0", "redis==8.2.1", "hiredis==3.5.0"]  # redis-py recommends hiredis for speed
REDIS = "redis-server=8.8"
TASKS, SECONDS, POOLS, ROUNDS = 4_000, 5, (1, 16), 3
CONTENT = os.urandom(1_000)  # RQ compresses contents
RESULT_TTL_S = 500  # RQ's default
POLL_S = 0.1


class System(Protocol):
    def submit(self, queue: str, count: int) -> None: ...
    def work(self, queue: str, start: Barrier) -> None: ...
    def finished(self, queue: str) -> int: ...


class CorumTasks:
    def __init__(self, endpoint: str) -> None:
        self._client = corum.Client(endpoint, timeout_s=60)

    def submit(self, queue: str, count: int) -> None:
        tasks = Tasks(self._client, queue)
        for number in range(count):
            tasks.submit(CONTENT, f"{number:036}")  # as long as RQ's ids

    def work(self, queue: str, start: Barrier) -> None:
        tasks = Tasks(self._client, queue, result_ttl_s=RESULT_TTL_S)
        with Session(self._client) as session, suppress(TimeoutError):
            start.wait()
            while True:
                with tasks.take(session, timeout_s=1) as task:
                    task.finish(str(len(task.content)))

    def finished(self, queue: str) -> int:
        return self._client.range(f"{queue}/done/", prefix=True, count_only=True).count


class Rq:
    def __init__(self, port: int, worker: str) -> None:
        self._rq: Any = __import__("rq")
        self._redis: Any = __import__("redis").Redis(port=port)
        self._worker = getattr(self._rq, worker)

    def submit(self, queue: str, count: int) -> None:
        jobs = self._rq.Queue(queue, connection=self._redis)
        for _ in range(count):
            jobs.enqueue("builtins.len", CONTENT)

    def work(self, queue: str, start: Barrier) -> None:
        worker = self._worker([queue], connection=self._redis)
        start.wait()
        worker.work(burst=True, logging_level="WARNING")

    def finished(self, queue: str) -> int:
        return self._redis.zcard(f"rq:finished:{queue}")


def provide_rq() -> None:
    """Make RQ importable without changing this environment."""
    if find_spec("rq") and find_spec("hiredis"):
        return
    folder = INSTALLED / "python"
    if not (folder / "rq").exists():
        pip = [sys.executable, "-m", "pip", "install", "--quiet", "--target", folder]
        subprocess.run([*pip, *RQ], check=True)
    sys.path.append(str(folder))


def redis_server() -> str:
    """Return the path of the system's Redis, or else of conda-forge's."""
    sys.path.append(str(servers.REPOSITORY / "tools"))
    from steps import StepFailed, conda

    try:
        found = shutil.which("redis-server")
        return found or str(conda(INSTALLED / "redis", REDIS) / "bin/redis-server")
    except StepFailed as error:
        sys.exit(f"{error}\nOr install Redis, or name the program with --redis-server.")


@contextmanager
def redis(binary: str, folder: Path) -> Generator[int]:
    """Run a Redis that answers a write only after its sync, and yield its port."""
    port = servers.free_port()
    flags = ["--bind", "127.0.0.1", "--port", str(port), "--dir", str(folder), "--save", ""]
    flags += ["--appendonly", "yes", "--appendfsync", "always"]
    with subprocess.Popen([binary, *flags], stdout=subprocess.DEVNULL) as process:
        try:
            client: Any = __import__("redis").Redis(port=port)
            until(client.ping, tolerating=(Exception,))
            yield port
        finally:
            process.kill()


def measure(system: System, workers: int, count: int, seconds: float) -> tuple[float, float]:
    """Return the tasks that one caller submits in a second, and that the workers finish."""
    queue, began_s = f"bench-{time.time_ns()}", time.monotonic()
    system.submit(queue, count)
    submitted = count / (time.monotonic() - began_s)
    context = multiprocessing.get_context("fork")
    start = context.Barrier(workers + 1, timeout=60)
    pool = [context.Process(target=system.work, args=(queue, start)) for _ in range(workers)]
    for process in pool:
        process.start()
    try:
        start.wait()
        until(lambda: system.finished(queue), complaint="the workers finish no task")
        first, began_s = system.finished(queue), time.monotonic()
        while (done := system.finished(queue)) < count and time.monotonic() < began_s + seconds:
            time.sleep(POLL_S)
        return submitted, (done - first) / (time.monotonic() - began_s)
    finally:
        for process in pool:
            process.kill()
            process.join()


def systems(redis_binary: str) -> Generator[tuple[str, str, System]]:
    """Start one server after the other, and yield the names of queue and server with each."""
    FOLDER.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=FOLDER) as folder:
        for program in programs([OURS, "go-newest"]):
            name = "corum" if program.name == OURS else f"etcd {program.version()}"
            with servers.running(program, Path(folder) / program.name) as server:
                yield "`Tasks`", name, CorumTasks(server.endpoint)
        shown = subprocess.check_output([redis_binary, "--version"], text=True)
        name = f"Redis {shown.partition('v=')[2].split()[0]}"
        for worker in ("SimpleWorker", "Worker"):
            with redis(redis_binary, Path(tempfile.mkdtemp(dir=folder))) as port:
                yield f"RQ {version('rq')}, `{worker}`", name, Rq(port, worker)


def row(names: tuple[str, str], runs: Iterable[list[float]]) -> str:
    cells = (*names, *map(sections.spread, zip(*runs, strict=True)))
    return f"| {' | '.join(cells)} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--redis-server", help="the program")
    parser.add_argument("--quick", action="store_true")
    given = parser.parse_args()
    binary = given.redis_server or redis_server()
    provide_rq()
    count, seconds, pools = (60, 1, (1, 2)) if given.quick else (TASKS, SECONDS, POOLS)
    rounds: dict[tuple[str, str], list[list[float]]] = {}
    for _ in range(1 if given.quick else ROUNDS):
        with closing(systems(binary)) as started:
            for queue, server, system in started:
                found = [measure(system, workers, count, seconds) for workers in pools]
                rates = [found[0][0], *(finished for _, finished in found)]
                rounds.setdefault((queue, server), []).append(rates)
                print(row((queue, server), [rates]), flush=True)
    if given.quick:
        return
    heads = "".join(f" finished per second, workers: {workers} |" for workers in pools)
    lines = [f"| queue | server | submitted per second |{heads}", "|---" * (3 + len(pools)) + "|"]
    lines += [row(names, runs) for names, runs in rounds.items()]
    about = "Medians of {rounds} runs in turns, measured on {date}: {cpu}, {memory} memory, "
    about += "Python {python}."
    sections.write(PAGE, "task queues", [about.format(rounds=ROUNDS, **machine()), "", *lines])


if __name__ == "__main__":
    main()
