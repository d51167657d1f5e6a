"""Measure what one client notices while another floods the member with requests.

    python benchmarks/overload.py                          corum, every flood
    python benchmarks/overload.py --etcd .build/bin/etcd   another program
    python benchmarks/overload.py --floods lists --cap-mib 512

The store has 6,000 values of 4 KiB. The quiet client repeats a put, a page of 500 keys and a watch
from a past revision. Needs Linux and prlimit.
"""

import argparse
import re
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

import corum
from corum._transport import RESPONSE_CHUNK, Channel, Transport
from corum.client import requests
from corum.pb import rpc
from support.servers import Program, Server, ours
from support.waiting import beside

RANGE = "/etcdserverpb.KV/Range"
PODS = {"key": b"p", "range_end": b"q"}
LIST = rpc.RangeRequest(**PODS).SerializeToString()
PAGE = rpc.RangeRequest(**PODS, limit=500).SerializeToString()
PUT = rpc.PutRequest(key=b"flood", value=bytes(4_096)).SerializeToString()
WATCH = rpc.WatchRequest(create_request={**PODS, "start_revision": 1}).SerializeToString()


def unary(path: str, message: bytes, _: Transport, channel: Channel) -> None:
    channel.start_unary(path, message)


def unread(path: str, message: bytes, transport: Transport, channel: Channel) -> None:
    call = channel.start_stream(path)
    transport.hold(call, True)
    transport.stream_send(call, message)
    transport.half_close(call)


def json_list(_: Transport, channel: Channel) -> None:
    channel.http_request("POST", "/v3/kv/range", body=b'{"key":"cA==","range_end":"cQ=="}')


FLOODS: dict[str, tuple[int, int, Callable[[Transport, Channel], None]]] = {
    "lists": (1, 1_000, partial(unary, RANGE, LIST)),
    "pages": (1, 1_000, partial(unary, RANGE, PAGE)),
    "connections": (100, 10, partial(unary, RANGE, LIST)),
    "unread": (1, 1_000, partial(unread, RANGE, LIST)),
    "json": (100, 1, json_list),
    "puts": (1, 30_000, partial(unary, "/etcdserverpb.KV/Put", PUT)),
    "watches": (1, 1_000, partial(unread, "/etcdserverpb.Watch/Watch", WATCH)),
}
"""Connections, calls on each, and how to start a call."""


def quiet_rounds(client: corum.Client, seconds: float) -> list[float]:
    """Return the duration of each round."""
    durations: list[float] = []
    while sum(durations) < seconds:
        start = time.monotonic()
        revision = client.put("quiet").header.revision
        client.range("p", prefix=True, limit=500)
        with client.watch("quiet", revision=revision) as watch:
            next(iter(watch))
        durations.append(time.monotonic() - start)
    return durations


def measure(server: Server, flood: str, seconds: float) -> str:
    connections, calls, start_call = FLOODS[flood]
    with corum.Client(server.endpoint, timeout_s=60) as client, Transport() as transport:
        for batch in range(60):
            client.txn(success=[requests.put(f"p{batch}/{n}", bytes(4_096)) for n in range(100)])
        channels = [transport.connect(server.endpoint) for _ in range(connections)]
        for channel in channels * calls:
            start_call(transport, channel)
        rounds = beside(quiet_rounds, client, seconds)
        while not rounds.done():
            for event in transport.poll(100, 1_000):
                if event[0] == RESPONSE_CHUNK:
                    transport.consume(event[1], len(event[2]))
        if rounds.exception():
            return f"failed: {rounds.exception()}"
    peak_kib = int(re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{server.pid}/status").read_text())[0])
    durations = rounds.result()
    return f"{len(durations)} rounds, longest {max(durations):.3f} s, peak {peak_kib >> 10} MiB"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--etcd", type=Path)
    parser.add_argument("--floods", nargs="+", choices=FLOODS, default=list(FLOODS))
    parser.add_argument("--seconds", type=float, default=5)
    parser.add_argument("--cap-mib", type=int, default=2_048, help="limit of the member's heap")
    args = parser.parse_args()
    program = Program("etcd", (str(args.etcd.resolve()),)) if args.etcd else ours()
    for flood in args.floods:
        with tempfile.TemporaryDirectory() as folder:
            cap = ("prlimit", f"--data={args.cap_mib << 20}")
            server = Server(program, Path(folder), wrapper=cap)
            try:
                server.start()
                print(f"{flood:12}{measure(server, flood, args.seconds)}", flush=True)
            finally:
                server.kill()


if __name__ == "__main__":
    main()
