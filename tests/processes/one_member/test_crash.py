"""kill -9 under load: what was acknowledged is there afterwards, exactly once."""

import random
from pathlib import Path

import pytest

from support import servers
from support.writers import Writers

pytestmark = [pytest.mark.process, pytest.mark.slow, pytest.mark.timeout(300)]

ROUNDS = 20
WRITES_BEFORE_KILL_MAX = 600


def test_a_kill_under_load_loses_no_write(our_program: servers.Program, tmp_path: Path) -> None:
    """In every round the server dies in the middle of writes and comes back with all of them.

    A small --snapshot-count makes snapshots and log truncation part of what is interrupted.
    """
    rng = random.Random(20)
    server = servers.Server(our_program, tmp_path / "server", ["--snapshot-count=500"])
    writers = Writers(lambda: [server.endpoint], 8, pace_s=0)
    try:
        server.start()
        for _ in range(ROUNDS):
            with writers:
                writers.wait_for(rng.randrange(50, WRITES_BEFORE_KILL_MAX))
                server.kill()
            server.start()
            writers.check(server.endpoint, other_writes=0)
    finally:
        server.kill()


def test_a_stop_under_load_loses_no_write(our_program: servers.Program, tmp_path: Path) -> None:
    """SIGTERM in the middle of writes loses nothing either, and ends within seconds."""
    server = servers.Server(our_program, tmp_path / "server")
    try:
        server.start()
        with Writers(lambda: [server.endpoint], 8, pace_s=0) as writers:
            writers.wait_for(200)
            assert server.stop() == 143
        server.start()
        writers.check(server.endpoint, other_writes=0)
    finally:
        server.kill()
