"""A paused member answers nothing from the moment that `pause` returns."""

import sys
from pathlib import Path

import pytest

from corum import LocalCluster


@pytest.mark.process
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_pause_returns_when_all_threads_have_stopped() -> None:
    with LocalCluster(1, relayed=False) as cluster:
        ((name, member),) = cluster.members.items()
        for _ in range(50):
            cluster.pause(name)
            threads = Path(f"/proc/{member.pid}/task").glob("*/stat")
            states = {each.read_text().rpartition(")")[2].split()[0] for each in threads}
            cluster.resume(name)
            assert states == {"T"}
