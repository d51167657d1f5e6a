"""A snapshot download ends once, whatever happens to its client or its worker."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from corum import errors
from corum.backend import BackendCorrupt
from corum.backend.backend import View
from corum.backend.chunks import Listed
from corum.mvcc.held_view import HeldView
from corum.mvcc.store import Store
from corum.server.upkeep.compaction_hashes import CompactionHashes
from corum.server.upkeep.maintenance import Downloads, Hashing
from corum.server.upkeep.snapshot_stream import BLOB_BYTES, PIECES, STALLED
from support.stage import SECOND, Stage
from support.stand_ins import stand_in

pytestmark = pytest.mark.interpreted


class Downloading(Stage):
    """A download of a little more than two batches has begun at second 1, as call 7."""

    def __init__(self) -> None:
        super().__init__()
        rows = [(b"k", bytes(2 * PIECES * BLOB_BYTES))]
        chunk = Listed(rows, len(rows), 1 << 30)
        self.held = stand_in(HeldView, view=stand_in(View))
        self.held.etcd_buckets.return_value = {"key": lambda: iter([chunk])}
        self.set(now_ns=SECOND)
        Downloads(self, stand_in(Store, hold_all=lambda: self.held)).send_to_client(7, "3.7.0")
        self.stream = self.streams.of(7)

    def has_ended(self) -> bool:
        self.stream.writable()
        return (self.jobs.run(), self.held.close.call_count, self.streams.owners) == (0, 1, {})

    def pause(self) -> Any:
        """Send one batch to a client that then stops reading. Return the view's callback."""
        self.stream.blocked()
        self.jobs.run()
        assert (len(self.out.messages), self.held.renew.called) == (PIECES, True)
        return self.held.view.renew.call_args.args[0]


def test_one_job_runs_at_a_time_and_the_whole_download_is_timed() -> None:
    stage = Downloading()
    expired = stage.pause()
    for _ in range(2):
        stage.stream.writable()
    expired()  # the client has read again in time
    stage.set(now_ns=3 * SECOND)
    assert (stage.jobs.run(), stage.failures(), stage.has_ended()) == (2, [(7, "")], True)
    assert stage.metrics.disk.backend_snapshot_duration_seconds.sum == pytest.approx(2)


@pytest.mark.parametrize("end", ["gone", "stalled"])
def test_a_paused_download_ends_at_once(end: str) -> None:
    stage = Downloading()
    expired = stage.pause()
    stage.stream.gone() if end == "gone" else expired()
    expired()
    assert (stage.failures(), stage.has_ended()) == ([(7, STALLED)] * (end == "stalled"), True)


def test_a_client_that_leaves_during_a_job_cancels_it_and_the_view_outlasts_it() -> None:
    stage = Downloading()
    stage.stream.gone()
    assert not stage.held.close.called
    stage.jobs.run()
    assert (stage.held.etcd_buckets.called, stage.out.messages, stage.failures()) == (False, [], [])
    assert stage.has_ended()


@pytest.mark.parametrize(
    ("error", "code"),
    [(BackendCorrupt(Path("db"), "a page"), errors.DATA_LOSS), (OSError("I/O"), errors.UNKNOWN)],
)
def test_a_failed_download_never_tells_its_client_to_repeat_it(error: Exception, code: int) -> None:
    stage = Downloading()
    stage.out.damage_code, stage.held.etcd_buckets.side_effect = errors.UNAVAILABLE, error
    stage.jobs.run()
    assert ([found for _, found, _ in stage.out.failures], stage.has_ended()) == ([code], True)


def test_only_hashes_that_succeed_are_timed_and_each_frees_its_place(monkeypatch: Any) -> None:
    monkeypatch.setattr("corum.server.upkeep.maintenance.HASHES_MAX", 1)
    stage, results = Stage().set(now_ns=SECOND), []
    done = results.append
    hashing = Hashing(stage, Store(stage.backend), stand_in(CompactionHashes))
    for result in (77, OSError("I/O"), 78):
        hashing.whole(done)
        for refused in (hashing.whole, lambda done: hashing.afresh(0, done)):
            with pytest.raises(errors.TOO_MANY_REQUESTS):
                refused(done)
        stage.state.now_ns += SECOND
        stage.jobs.queue.popleft()[1](result)
        assert results.pop() == result
    assert stage.metrics.mvcc.hash_duration_seconds.sum == pytest.approx(2)
