"""A member with a large database is silent for a long time before it sends a snapshot."""

import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
import pytest

from corum.pb import rpc
from support.servers import free_port, plain_environment
from support.waiting import WAIT_S

pytestmark = pytest.mark.process

SILENCE_S = 5.5  # longer than the default of --command-timeout
SNAPSHOT = bytes(512 + 32)


@pytest.fixture
def endpoint() -> Iterator[str]:
    ended = threading.Event()

    def snapshot(_: bytes, context: grpc.ServicerContext) -> Iterator[bytes]:
        ended.wait(SILENCE_S)
        yield rpc.SnapshotResponse(blob=SNAPSHOT).SerializeToString()

    methods = {"Snapshot": grpc.unary_stream_rpc_method_handler(snapshot)}
    service = grpc.method_handlers_generic_handler("etcdserverpb.Maintenance", methods)
    with ThreadPoolExecutor(1) as pool:
        server = grpc.server(pool, [service])
        port = server.add_insecure_port(f"127.0.0.1:{free_port()}")
        server.start()
        yield f"127.0.0.1:{port}"
        ended.set()
        server.stop(0).wait()


def save(endpoint: str, file: Path, *flags: str) -> subprocess.CompletedProcess[str]:
    etcdctl = Path(sys.executable).with_name("etcdctl")
    words = [etcdctl, f"--endpoints={endpoint}", *flags, "snapshot", "save", file]
    return subprocess.run(
        words, env=plain_environment(), capture_output=True, text=True, check=False, timeout=WAIT_S
    )


def test_save_waits_longer_than_the_default_timeout(endpoint: str, tmp_path: Path) -> None:
    assert save(endpoint, tmp_path / "db").returncode == 0
    assert (tmp_path / "db").read_bytes() == SNAPSHOT


def test_save_obeys_an_explicit_timeout(endpoint: str, tmp_path: Path) -> None:
    ran = save(endpoint, tmp_path / "db", "--command-timeout=200ms")
    assert "context deadline exceeded" in ran.stderr
    assert not list(tmp_path.iterdir())
