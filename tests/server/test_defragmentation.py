"""The steps of a defragmentation that run in workers."""

from __future__ import annotations

from pathlib import Path

from corum.backend import schema
from corum.backend.lmdb_backend import LmdbBackend
from corum.mvcc.store import Store
from corum.server.upkeep.maintenance import Defragmentation
from corum.server.writes.backend_commits import Commits
from corum.telemetry.prometheus import Histogram


class Jobs:
    """Jobs that run when the test wants them to."""

    def __init__(self) -> None:
        self.waiting: list = []

    def start(self, run, done) -> None:
        self.waiting.append((run, done))

    start_urgent = start

    def run_next(self) -> str:
        run, done = self.waiting.pop(0)
        done(run())
        return run.__name__


def test_the_old_file_is_freed_by_a_worker(tmp_path: Path) -> None:
    """Commits resume before the file is freed, and the client is answered afterwards."""
    backend, jobs = LmdbBackend(tmp_path / "db"), Jobs()
    times = Histogram((1.0,))
    commits = Commits(backend, jobs, 1, 1, lambda _: None, times)
    defragmentation = Defragmentation(Store(backend), backend, commits, jobs, lambda: 0, times)
    answers: list[BaseException | None] = []
    defragmentation.start(answers.append)
    defragmentation.step()
    commits.run(1, 1, 0)
    assert jobs.run_next() == "write"
    assert jobs.run_next() == "run"
    assert not commits.paused
    assert not answers
    assert jobs.run_next() == "free"
    assert answers == [None]
    assert backend.get(schema.META, schema.CONSISTENT_INDEX) == schema.u64(1)
    backend.close()
