"""Measure `corum usage` on a large store, and the CPU time that members spend for `corum top`.

python benchmarks/usage_and_top.py usage [--keys 1000000]
python benchmarks/usage_and_top.py top
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from urllib.request import urlopen

import corum
import measure
from corum.pb import rpc
from corum.server.assembly import services_of
from corum.server.core.callers import http_meta
from corum.server.traffic.meter import MethodCounts
from corum.telemetry.metrics import Grpc
from large_store import LONG_S, fill, generate
from support import servers
from support.lone_node import Lone

LOAD_S = 4
REPLAYED = 200_000


def command(*words: object) -> str:
    """Run `corum usage`, and return its CPU time and peak memory."""
    line = [Path(sys.executable).with_name("corum"), "usage", *map(str, words)]
    with subprocess.Popen(line, stdout=subprocess.DEVNULL) as process:
        _, status, used = os.wait4(process.pid, 0)
    assert status == 0
    return f"command: {used.ru_utime + used.ru_stime:.1f} s CPU, {used.ru_maxrss / 1024:.0f} MiB"


def console_report(server: servers.Server) -> str:
    with urlopen(f"{server.client_url}/corum/usage", timeout=LONG_S) as response:
        return f"{json.load(response)['tree']['keys']:,} keys"


def slowest_put_s(client: corum.Client, stop: threading.Event) -> float:
    slowest = 0.0
    while not stop.wait(0.05):
        began = time.monotonic()
        client.put("probe", "")
        slowest = max(slowest, time.monotonic() - began)
    return slowest


def usage(server: servers.Server, keys: int) -> None:
    fill(server.endpoint, f"-keys {keys} -prefix /registry/pods/default/")
    snapshot = server.folder / "snapshot.db"
    sources: dict[str, Callable[[], str]] = {
        "file": partial(command, "--snapshot", snapshot),
        "cluster": partial(command, "--endpoints", server.endpoint),
        "console": partial(console_report, server),
    }
    with corum.Client(server.endpoint) as client, ThreadPoolExecutor() as pool:
        with snapshot.open("wb") as file:
            client.snapshot(file)
        for name, run in sources.items():
            stop, began, cpu_s = threading.Event(), time.monotonic(), measure.cpu_s(server.pid)
            probe = pool.submit(slowest_put_s, client, stop)
            try:
                result = run()
            finally:
                stop.set()
            took_s, cpu_s = time.monotonic() - began, measure.cpu_s(server.pid) - cpu_s
            print(f"{name}: {took_s:.1f} s; {result}; member: {cpu_s:.1f} s CPU", end="; ")
            print(f"slowest put of another client: {probe.result() * 1e3:.0f} ms", flush=True)


def meter_ns(batch: int, gap_ns: int) -> float:
    """Return the CPU time per request of a meter alone, including the calls from this script."""
    lone = Lone()
    meter, out, state = services_of(lone.node).meter, lone.node.context.out, lone.node.state
    meta = http_meta("", SimpleNamespace(address="127.0.0.1:1"))
    message = rpc.PutRequest(key=b"/registry/pods/default/a", value=bytes(256)).SerializeToString()
    calls = range(1_000, 1_000 + batch)
    counts = MethodCounts(Grpc([("/etcdserverpb.KV/Put", "unary")]), 0)
    out.answers = [(call, bytes(30)) for call in calls]

    def replay_ns(is_metered: bool) -> int:
        began = time.process_time_ns()
        for _ in range(REPLAYED // batch):
            lone.now_ns = state.now_ns = lone.now_ns + batch * gap_ns
            for call in calls:
                if is_metered:
                    meter.request(call, "/etcdserverpb.KV/Put", message, meta, counts)
            if is_metered:
                meter._answered(out)
        return time.process_time_ns() - began

    return (replay_ns(True) - replay_ns(False)) / REPLAYED


def requests_total(server: servers.Server) -> float:
    with urlopen(f"{server.client_url}/metrics") as response:
        return sum(float(line.split()[-1]) for line in response if b"_started_total{" in line)


def top(server: servers.Server) -> None:
    """Compare the meter's time with that of a whole member that is busy with the same load."""
    fill(server.endpoint, "-keys 10000")
    for load, clients in (("put", 1), ("put", 100), ("range", 1), ("range", 100)):
        requests, cpu_s = requests_total(server), measure.cpu_s(server.pid)
        generate(server.endpoint, f"-load {load} -clients {clients} -keys 10000 -seconds {LOAD_S}")
        member_ns = (measure.cpu_s(server.pid) - cpu_s) * 1e9 / (requests_total(server) - requests)
        counting_ns = meter_ns(max(1, clients // 4), int(member_ns))
        share = f"{counting_ns:.0f} of {member_ns:.0f} ns, {counting_ns / member_ns:.1%}"
        print(f"{load}, {clients} in flight: {share}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("what", choices=("usage", "top"))
    parser.add_argument("--keys", type=int, default=1_000_000)
    arguments = parser.parse_args()
    with (
        tempfile.TemporaryDirectory() as folder,
        servers.running(servers.ours(), Path(folder)) as server,
    ):
        if arguments.what == "usage":
            usage(server, arguments.keys)
        else:
            top(server)


if __name__ == "__main__":
    main()
