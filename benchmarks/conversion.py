"""Measure the first start on a data directory of Go's etcd, and a restore of its database.

    python benchmarks/conversion.py --gigabytes 8 --beside .build/releases/8e83dbb/.venv/bin

Go's etcd writes the store, with random key names. The disk needs three times its size.
"""

import argparse
import os
import random
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import corum
import measure
import sections
from corum.client.requests import put
from support import servers
from support.servers import Server
from support.waiting import beside

DATABASE = "member/snap/db"
FLAGS = (f"--quota-backend-bytes={64 << 30}", "--max-txn-ops=1000", "--snapshot-count=100")
TIMEOUT_S = 7_200
COLUMNS = ("job", "release", "seconds", "CPU seconds", "written GB", "file GB", "heap MiB")


def fill(folder: Path, size_bytes: float, value_bytes: int) -> Path:
    """Return the data directory of a stopped member of Go's etcd."""
    program, rng, keys = servers.go_newest(), random.Random(1), 0
    assert program is not None, "Go's etcd is missing: use `make bench-script SCRIPT=conversion`"
    batch = min(1_000, 1_000_000 // (value_bytes + 100))
    with (
        servers.running(program, folder, *FLAGS) as member,
        corum.Client(member.endpoint, timeout_s=60) as client,
    ):
        while (size := client.status().db_size) < size_bytes:
            names = [
                f"/registry/events/default/pod.{rng.randbytes(16).hex()}" for _ in range(batch)
            ]
            client.txn([], [put(name, rng.randbytes(value_bytes)) for name in names])
            keys += batch
        member.stop()
    print(f"Go's database: {size / 1e9:.2f} GB, {keys:,} keys\n")
    return member.data_dir


def number_in(pid: int, file: str, name: str) -> int:
    found = re.search(rf"{name}:\s+(\d+)", Path(f"/proc/{pid}/{file}").read_text())
    return int(found[1]) if found else 0


def costs(pid: int, is_done: Callable[[], object], data_dir: Path) -> list[float]:
    began, heap_kib = time.monotonic(), 0
    while not is_done():
        heap_kib = max(heap_kib, number_in(pid, "status", "RssAnon"))
        time.sleep(0.02)
    return [
        time.monotonic() - began,
        measure.cpu_s(pid),
        number_in(pid, "io", "wchar") / 1e9,
        (data_dir / DATABASE).stat().st_size / 1e9,
        heap_kib / 1_024,
    ]


def first_start(commands: Path, source: Path, folder: Path) -> list[float]:
    member = Server(servers.Program("corum", (str(commands / "etcd"),)), folder, FLAGS)
    shutil.copytree(source, member.data_dir, ignore=shutil.ignore_patterns("db"))
    os.link(source / DATABASE, member.data_dir / DATABASE)  # it is only read and renamed
    try:
        ready = beside(member.spawn().wait_ready, TIMEOUT_S)
        figures = costs(member.pid, ready.done, member.data_dir)
        ready.result()
        return figures
    finally:
        member.kill()


def restore(commands: Path, source: Path, folder: Path) -> list[float]:
    words = ["snapshot", "restore", source / DATABASE, "--skip-hash-check", "--data-dir", folder]
    with subprocess.Popen([commands / "etcdutl", *words], stderr=subprocess.DEVNULL) as process:
        unreaped = os.WEXITED | os.WNOHANG | os.WNOWAIT  # keeps its counters readable
        figures = costs(process.pid, lambda: os.waitid(os.P_PID, process.pid, unreaped), folder)
    assert process.returncode == 0, "the restore has failed"
    return figures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gigabytes", type=float, default=1)
    parser.add_argument("--value-bytes", type=int, default=600)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--beside", type=Path, help="the folder with another release's commands")
    options = parser.parse_args()
    releases = {"this": Path(sys.executable).parent}
    if options.beside:
        releases["other"] = options.beside.absolute()
    with tempfile.TemporaryDirectory(dir=servers.REPOSITORY / ".build") as name:
        source = fill(Path(name, "old"), options.gigabytes * 1e9, options.value_bytes)
        print(f"| {' | '.join(COLUMNS)} |\n|{'---|' * len(COLUMNS)}")
        for job, run in (("first start", first_start), ("restore", restore)):
            runs: dict[str, list[list[float]]] = {release: [] for release in releases}
            for release, commands in [*releases.items()] * options.rounds:
                runs[release].append(run(commands, source, Path(name, "new")))
                shutil.rmtree(Path(name, "new"))
            for release, rows in runs.items():
                cells = (sections.spread(column, 1) for column in zip(*rows, strict=True))
                print(f"| {job} | {release} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
