"""When pending writes become a transaction, and what happens when the disk refuses one."""

from collections.abc import Callable

import pytest

from corum.backend import schema
from corum.backend.backend import BackendError, BackendFull
from corum.backend.memory_backend import MemoryBackend, MemoryDisk
from corum.server.writes.backend_commits import IDLE_NS, RETRY_NS, Commits
from corum.telemetry.metrics import Metrics
from support.lone_node import HandJobs

INTERVAL_NS = 100
OPERATIONS_MAX = 10


class Bench:
    """A backend, its schedule, and workers by hand."""

    def __init__(self) -> None:
        self.disk = MemoryDisk()
        self.backend = MemoryBackend(self.disk)
        self.jobs = HandJobs()
        self.failed: list[BaseException] = []
        self.commits = Commits(
            self.backend,
            self.jobs,
            INTERVAL_NS,
            OPERATIONS_MAX,
            self.failed.append,
            Metrics().disk.backend_commit_duration_seconds,
        )
        self.commits.run(0, 0, 0)  # the first interval begins

    def put(self, *keys: bytes) -> None:
        for key in keys:
            self.backend.put(schema.LEASE, key, b"v")

    def durable(self) -> list[bytes]:
        """Keys that a crash now would leave."""
        return [key for key, _ in MemoryBackend(self.disk).range(schema.LEASE)]


@pytest.fixture
def bench() -> Bench:
    return Bench()


def test_pending_writes_commit_after_the_interval(bench: Bench) -> None:
    """Pending writes are due 100 ms after the last commit. Without any, no commit is due."""
    assert not bench.commits.due(INTERVAL_NS)
    bench.put(b"a")
    assert not bench.commits.due(INTERVAL_NS - 1)
    assert bench.commits.due(INTERVAL_NS)


def test_reaching_the_batch_limit_triggers_a_commit(bench: Bench) -> None:
    """--backend-batch-limit: the limit itself is enough."""
    bench.put(*(b"%d" % n for n in range(OPERATIONS_MAX - 1)))
    assert not bench.commits.due(0)
    bench.put(b"last")
    assert bench.commits.due(0)


def test_only_one_batch_is_in_flight(bench: Bench) -> None:
    """Puts during a commit belong to the next batch, and in the end both batches are on disk."""
    bench.put(b"a")
    bench.commits.run(5, 1, INTERVAL_NS)
    bench.put(b"b")
    assert bench.commits.in_flight
    assert not bench.commits.due(10 * INTERVAL_NS)
    bench.jobs.run()
    assert bench.durable() == [b"a"]
    assert bench.commits.due(10 * INTERVAL_NS)
    bench.commits.run(6, 1, 10 * INTERVAL_NS)
    bench.jobs.run()
    assert bench.durable() == [b"a", b"b"]


def test_index_rows_are_committed_when_idle(bench: Bench) -> None:
    """They may be deferred for batching, but not forever, because reads have to scan them."""
    bench.backend.defer_own = True
    bench.backend.put(schema.CURRENT, b"k", b"record")
    assert not bench.commits.due(INTERVAL_NS + IDLE_NS - 1)
    assert bench.commits.due(INTERVAL_NS + IDLE_NS)
    bench.commits.run(0, 0, INTERVAL_NS + IDLE_NS)
    bench.jobs.run()
    assert bench.backend.own_pending == 0
    assert not bench.commits.due(10 * IDLE_NS)


def test_a_commit_records_its_log_index(bench: Bench) -> None:
    """A restart replays from there."""
    bench.put(b"a")
    bench.commits.run(5, 2, 0)
    bench.jobs.run()
    found = MemoryBackend(bench.disk)
    assert schema.from_u64(found.get(schema.META, schema.CONSISTENT_INDEX)) == 5
    assert schema.from_u64(found.get(schema.META, schema.TERM)) == 2


def test_waiters_are_called_once_the_commit_is_durable(bench: Bench) -> None:
    """Each is called exactly once, even if nothing was pending."""
    called: list[list[bytes]] = []
    then: Callable[[], None] = lambda: called.append(bench.durable())  # noqa: E731
    bench.put(b"a")
    bench.commits.when_durable(then)
    assert bench.commits.due(0)
    bench.commits.run(5, 1, 0)
    assert called == []
    bench.jobs.run()
    assert called == [[b"a"]]
    bench.commits.when_durable(then)
    bench.commits.run(5, 1, 0)
    bench.jobs.run()
    assert called == [[b"a"]] * 2


def test_a_waiter_added_during_a_commit_waits_for_the_next(bench: Bench) -> None:
    """The running commit may not contain the waiter's write."""
    called: list[list[bytes]] = []
    bench.put(b"a")
    bench.commits.run(5, 1, 0)
    bench.put(b"b")
    bench.commits.when_durable(lambda: called.append(bench.durable()))
    bench.jobs.run()
    assert called == []
    bench.commits.run(6, 1, 0)
    bench.jobs.run()
    assert called == [[b"a", b"b"]]


def test_a_commit_is_retried_on_a_full_disk(bench: Bench) -> None:
    """The member repeats the same batch every second. Later writes follow, and waiting callers
    still get their answer."""
    called: list[list[bytes]] = []
    bench.put(b"a")
    bench.commits.when_durable(lambda: called.append(bench.durable()))
    bench.disk.error = BackendFull("no space left")
    bench.commits.run(5, 1, 0)
    bench.jobs.run()
    assert [str(error) for error in bench.failed] == ["no space left"]
    bench.put(b"b")
    assert not bench.commits.due(RETRY_NS - 1)
    assert bench.commits.due(RETRY_NS)
    bench.commits.run(6, 1, RETRY_NS)
    bench.jobs.run()
    assert len(bench.failed) == 2
    assert (called, bench.durable()) == ([], [])
    bench.disk.error = None
    bench.commits.run(6, 1, 2 * RETRY_NS)
    bench.jobs.run()
    assert called == [[b"a"]]
    assert bench.commits.due(3 * RETRY_NS)
    bench.commits.run(6, 1, 3 * RETRY_NS)
    bench.jobs.run()
    assert bench.durable() == [b"a", b"b"]
    assert bench.backend.get(schema.LEASE, b"b") == b"v"


def test_other_commit_failures_stop_the_member(bench: Bench) -> None:
    """No client is told that its write is durable."""
    called: list[None] = []
    bench.put(b"a")
    bench.commits.when_durable(lambda: called.append(None))
    bench.disk.error = BackendError("input/output error")
    bench.commits.run(5, 1, 0)
    bench.jobs.run()
    assert [str(error) for error in bench.failed] == ["input/output error"]
    assert called == []


def test_a_pause_holds_commits_back(bench: Bench) -> None:
    """Commits are paused during defragmentation."""
    bench.put(b"a")
    bench.commits.paused = True
    assert not bench.commits.due(10 * INTERVAL_NS)
    bench.commits.paused = False
    assert bench.commits.due(10 * INTERVAL_NS)
