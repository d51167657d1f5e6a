"""Data takes no more of the quota than in Go's etcd, however it arrives."""

import subprocess
import sys
from pathlib import Path

import pytest

import corum
from corum.client.requests import put
from support.servers import Program, ours, running

pytestmark = [pytest.mark.compat, pytest.mark.process, pytest.mark.slow]
LONG = [(8, 0), (40, 1_400), (40, 2_100), (500, 10), (3_000, 10), (40, 100_000)]


@pytest.mark.parametrize(
    ("key_bytes", "value_bytes"),
    [(40, 100), (40, 4_096), *(pytest.param(*sizes, marks=pytest.mark.long) for sizes in LONG)],
)
def test_what_fits_in_go_fits_here(
    newest: Program, tmp_path: Path, key_bytes: int, value_bytes: int
) -> None:
    count = 2_000_000 // (key_bytes + value_bytes + 100)
    puts = [put(b"%0*d" % (key_bytes, n), bytes(value_bytes)) for n in range(count)]

    def fill(client: corum.Client) -> None:
        for at in range(0, count, step := min(100, count // 10)):
            client.txn([], puts[at : at + step])
        client.defragment()

    with running(newest, tmp_path / "converted") as server, corum.Client(server.endpoint) as client:
        fill(client)
        in_go = client.status().db_size
        with (tmp_path / "snapshot").open("wb") as file:
            client.snapshot(file)
    target = tmp_path / "restored" / server.data_dir.name
    tool = Path(sys.executable).with_name("etcdutl")
    argv = [tool, "snapshot", "restore", tmp_path / "snapshot", f"--data-dir={target}"]
    subprocess.run(argv, check=True, capture_output=True)
    for way in ("converted", "restored", "written"):
        quota = f"--quota-backend-bytes={in_go + 100 * 256}"  # with the estimate for a request
        with (
            running(ours(), tmp_path / way, quota) as server,
            corum.Client(server.endpoint) as client,
        ):
            if way == "written":
                fill(client)
            assert count * (key_bytes + value_bytes) * 0.8 < client.status().db_size_in_use <= in_go
            client.put("more", "x")
