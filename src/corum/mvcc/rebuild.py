"""Builds the index from the `key` bucket after an etcd database is imported or restored.

Reads every revision once, in order, and writes in committed batches, so it needs little memory and
may be interrupted: the index is marked as complete only at the end.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from corum.backend import Backend, BackendError, schema
from corum.mvcc.buckets import Buckets
from corum.mvcc.index import INDEXED_KEY, LAYOUT, LAYOUT_KEY
from corum.mvcc.revision import MAIN, main_of

_BATCH_ROWS: Final = 10_000
_SCAN_ROWS: Final = 64
"""Rows read at a time. The number is small because each row may hold a megabyte."""


def needs_index(backend: Backend) -> bool:
    """Whether the index is missing or incomplete, so that `Store` would refuse to open."""
    return (
        backend.get(schema.INDEX_META, LAYOUT_KEY) != LAYOUT
        and backend.bucket(schema.KEY).last() is not None
    )


class Indexing:
    """Builds a backend's index incrementally, from revisions in ascending order."""

    def __init__(self, backend: Backend) -> None:
        backend.defer_own = False
        self._backend = backend
        self._buckets = Buckets(backend)

    def add(self, rows: Sequence[tuple[bytes, bytes]]) -> None:
        """Index rows of the `key` bucket. The caller commits rows and index together."""
        add = self._buckets.add_revision
        for stored, kv in rows:
            add(stored, kv)
        self._backend.put(schema.INDEX_META, INDEXED_KEY, MAIN.pack(main_of(rows[-1][0])))

    def finish(self) -> None:
        """Mark the index as complete. The mark is written with the next commit."""
        self._backend.put(schema.INDEX_META, LAYOUT_KEY, LAYOUT)


def rebuild_index(backend: Backend) -> None:
    """Rebuild the index, with commits in between; needs exclusive use of the backend.

    Raises BackendError. Call it before `Store(backend)`, and never on the loop of a running member.
    """
    backend.defer_own = False
    for name in schema.OWN_BUCKETS:
        while rows := backend.range(name, limit=_BATCH_ROWS):
            backend.bucket(name).pending.update(dict.fromkeys([key for key, _ in rows]))
            _commit(backend)
    indexing = Indexing(backend)
    waiting = 0
    bumps: list[bytes] = []
    for rows in backend.bucket(schema.KEY).scan(rows=_SCAN_ROWS):
        indexing.add(rows)
        bumps += [stored for stored, kv in rows if not kv]
        waiting += len(rows)
        if waiting >= _BATCH_ROWS:
            waiting = 0
            _commit(backend)
    for stored in bumps[:-1]:  # Go's etcd keeps only the empty row of the last --bump-revision
        backend.bucket(schema.KEY).delete(stored)
    indexing.finish()
    _commit(backend)


def _commit(backend: Backend) -> None:
    index = schema.from_u64(backend.get(schema.META, schema.CONSISTENT_INDEX))
    term = schema.from_u64(backend.get(schema.META, schema.TERM))
    batch = backend.seal(index, term)
    if batch is not None:
        error: BackendError | None = batch.write()
        if error is not None:
            raise error
        backend.committed(batch)
