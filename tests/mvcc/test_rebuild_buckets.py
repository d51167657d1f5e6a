"""An index that is derived from the stored revisions equals the one that the writes have made."""

from __future__ import annotations

from itertools import groupby
from types import SimpleNamespace
from typing import Any

import pytest

from corum.backend import BackendError, schema
from corum.backend.memory_backend import MemoryBackend
from corum.common import progress
from corum.mvcc import rebuild
from corum.mvcc.rebuild import indexing, needs_index, rebuild_index
from corum.mvcc.revision import stored_key
from corum.mvcc.store import Store

from .stores import HISTORY, commit, counted, numbered, rows_of, store_of, write


def imported(store: Store) -> MemoryBackend:
    """Return a backend that has only the store's revisions, as one from Go's etcd does."""
    backend = MemoryBackend()
    for stored, kv in store.backend.range(schema.KEY):
        backend.put(schema.KEY, stored, kv)
    batch = backend.seal(5, 2)
    assert batch.write() is None
    backend.committed(batch)
    return backend


def test_a_rebuilt_index_has_the_same_rows_and_keeps_the_consistent_index() -> None:
    store = store_of(*HISTORY, "b=:7", "b=:8 -a")
    backend = imported(store)
    assert (needs_index(backend), needs_index(MemoryBackend())) == (True, False)
    rebuild_index(backend)
    again = MemoryBackend(backend.disk)
    assert (needs_index(again), rows_of(Store(again))) == (False, rows_of(store))
    assert schema.from_u64(again.get(schema.META, schema.CONSISTENT_INDEX)) == 5


@pytest.mark.parametrize("indexed", [0, 3, 6, 8])
def test_a_store_indexes_the_revisions_that_a_crash_has_left_without_rows(indexed: int) -> None:
    store = write(commit(store_of(*HISTORY[:indexed])), *HISTORY[indexed:])
    assert store.backend.seal(2, 1).write() is None
    again = Store(MemoryBackend(store.backend.disk))
    assert rows_of(again) == rows_of(store)
    assert (again.revision, again.keys_total, again.reads.dead) == (10, 4, 3)


def test_a_tombstone_whose_put_is_compacted_is_indexed_as_a_dead_key() -> None:
    store = store_of("a b", "-a")
    store.backend.delete(schema.KEY, stored_key(2, 0))
    rebuild_index(backend := imported(store))
    again = write(Store(backend), "a")
    assert [again.kv_at(b"a", at) is not None for at in (2, 3, 4)] == [False, False, True]
    assert (again.keys_total, again.reads.dead) == (2, 0)


@pytest.mark.parametrize(
    ("value_bytes", "built"), [(0, [4, 8]), (rebuild._ROW_COST_BYTES, [2, 4, 6, 8])]
)
def test_a_rebuild_commits_and_reports_in_batches(
    monkeypatch: Any, value_bytes: int, built: list[int]
) -> None:
    monkeypatch.setattr(rebuild, "_BATCH_ROWS", 4)
    monkeypatch.setattr(rebuild, "_SCAN_ROWS", 2)
    store, reports = commit(store_of(numbered(9, value_bytes))), []
    before, backend = rows_of(store), store.backend
    with progress.reported_to(
        lambda *report: reports.append((*report, backend.pending_operations))
    ):
        pauses, _ = counted(indexing(backend))
    assert [report[1:] for report in reports if "building" in report[0]] == [
        (n, 9, 0) for n in built
    ]
    assert [report[1:] for report in reports if report[2] == 9][:3] == [
        (4, 9, 0),
        (8, 9, 0),
        (9, 9, 0),
    ]
    assert (pauses, rows_of(store)) == (len(reports), before)


def test_a_rebuild_stops_at_a_failed_commit(monkeypatch: Any) -> None:
    backend = imported(store_of("a"))
    monkeypatch.setattr(
        backend, "seal", lambda *_: SimpleNamespace(write=lambda: BackendError("full"))
    )
    with pytest.raises(BackendError, match="full"):
        rebuild_index(backend)


def test_a_store_commits_its_layout_at_once_and_its_index_later() -> None:
    store = store_of()
    for revision, deferred in (("a", False), ("b", True)):
        write(store, revision)
        batch = store.backend.seal(1, 1)
        assert batch.write() is None
        store.backend.committed(batch)
        on_disk = MemoryBackend(store.backend.disk)
        assert not needs_index(on_disk)
        assert (on_disk.get(schema.CURRENT, revision.encode()) is None) == deferred
    assert Store(MemoryBackend(commit(store).backend.disk)).backend.own_pending == 0


def test_each_pause_of_a_rebuild_has_its_rows_on_the_disk(monkeypatch: Any) -> None:
    monkeypatch.setattr(rebuild, "_BATCH_ROWS", 3)
    monkeypatch.setattr(rebuild, "_SCAN_ROWS", 1)
    backend = commit(store_of(numbered(6))).backend
    rows = [len(MemoryBackend(backend.disk).range(schema.CURRENT)) for _ in indexing(backend)]
    assert [count for count, _ in groupby(rows)] == [3, 0, 3, 6]
