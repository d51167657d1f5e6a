"""How many index rows wait for a commit: more in a large index, but always within bounds."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from random import Random

import pytest

from corum.backend import lmdb_writer, schema
from corum.backend.layered import SPARE_MEMORY_BYTES
from corum.backend.lmdb_backend import LmdbBackend
from corum.backend.thresholds import Thresholds

LIMITS = Thresholds(own_pending_max=10, unindexed_bytes_max=1_000, own_stretch_max=8)


@pytest.fixture
def memory_bytes() -> int:
    return SPARE_MEMORY_BYTES


@pytest.fixture
def backend(tmp_path: Path, memory_bytes: int) -> Iterator[LmdbBackend]:
    backend = LmdbBackend(
        tmp_path / "db", thresholds=LIMITS, durable=False, available_memory=lambda: memory_bytes
    )
    with closing(backend):
        yield backend


def commit(backend: LmdbBackend) -> None:
    batch = backend.seal(1, 1)
    assert batch is not None
    assert batch.write() is None
    backend.committed(batch)


def rows_in_an_index_commit(
    backend: LmdbBackend, keys: int, value_bytes: int = 0, *, lists: bool = False
) -> int:
    """Add rows to an index of so many keys, one for each batch, until a batch takes them."""
    for number in range(keys):
        backend.put(schema.CURRENT, b"old %d" % number, b"record")
    commit(backend)
    backend.defer_own = True
    for rows in range(1, 200):
        backend.put(schema.KEY, b"%d" % rows, bytes(value_bytes))
        backend.put(schema.CURRENT, b"new %d" % rows, b"record")
        if lists:
            backend.range(schema.CURRENT, b"new", limit=1)
        commit(backend)
        if not backend.own_pending:
            return rows
    raise AssertionError("the rows wait without end")


@pytest.mark.slow
@pytest.mark.parametrize(("keys", "rows"), [(1, 10), (100, 50), (5_000, 80)])
def test_rows_wait_until_they_are_half_of_the_keys_within_bounds(
    backend: LmdbBackend, keys: int, rows: int
) -> None:
    assert rows_in_an_index_commit(backend, keys) == rows


def test_the_values_that_a_restart_must_read_are_bounded(backend: LmdbBackend) -> None:
    assert rows_in_an_index_commit(backend, 5_000, value_bytes=500) == 16


@pytest.mark.parametrize("memory_bytes", [SPARE_MEMORY_BYTES - 1])
def test_no_more_rows_wait_while_memory_is_short(backend: LmdbBackend) -> None:
    assert rows_in_an_index_commit(backend, 5_000) == 10


def test_no_more_rows_wait_while_ranges_read_them(backend: LmdbBackend) -> None:
    assert rows_in_an_index_commit(backend, 5_000, lists=True) == 10


def test_a_batch_that_is_sorted_in_parts_is_written_whole(
    backend: LmdbBackend, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lmdb_writer, "_SORTED_AT_ONCE", 100)
    rng, model = Random(1), dict[bytes, bytes]()
    for _ in range(2):
        for _ in range(3_000):
            key = b"%d" % rng.randrange(6_000)
            if rng.random() < 0.3:
                backend.delete(schema.CURRENT, key)
                model.pop(key, None)
            else:
                backend.put(schema.CURRENT, key, model.setdefault(key, rng.randbytes(8)))
        commit(backend)
        assert backend.range(schema.CURRENT) == sorted(model.items())
