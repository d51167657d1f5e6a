"""Builds the index from the `key` bucket after an etcd database is imported or restored.

Reads every revision once, in order, and writes in committed batches, so it needs little memory and
may be interrupted: the index is marked as complete only at the end.
"""

from __future__ import annotations

from typing import Final

from corum.backend import Backend, BackendError, schema
from corum.common import progress
from corum.common.steps import Steps, complete
from corum.mvcc.buckets import Buckets
from corum.mvcc.index import INDEXED_KEY, LAYOUT, LAYOUT_KEY
from corum.mvcc.revision import MAIN, main_of

_BATCH_ROWS: Final = 10_000
_ROW_COST_BYTES: Final = 16_384
"""Reading this many bytes counts as one more row of a batch."""
_SCAN_ROWS: Final = 64
"""Rows read at a time. The number is small because each row may hold a megabyte."""


def needs_index(backend: Backend) -> bool:
    """Whether the index is missing or incomplete, so that `Store` would refuse to open."""
    return (
        backend.get(schema.INDEX_META, LAYOUT_KEY) != LAYOUT
        and backend.bucket(schema.KEY).last() is not None
    )


def rebuild_index(backend: Backend) -> None:
    """Rebuild the index, with commits in between; needs exclusive use of the backend.

    Raises BackendError. Call it before `Store(backend)`, and never on the loop of a running member.
    """
    complete(indexing(backend))


def indexing(backend: Backend) -> Steps[None]:
    """Like `rebuild_index`, with a pause after each commit."""
    backend.defer_own = False
    for name in schema.OWN_BUCKETS:
        done, total = 0, backend.bucket(name).entries()
        while rows := backend.range(name, limit=_BATCH_ROWS):
            backend.bucket(name).pending.update(dict.fromkeys([key for key, _ in rows]))
            _commit(backend)
            done += len(rows)
            progress.report("deleting the old index", done, total)
            yield
    buckets = Buckets(backend)
    done = waiting = 0
    bumps: list[bytes] = []
    for rows in buckets.key.scan(rows=_SCAN_ROWS):
        for stored, kv in rows:
            buckets.add_revision(stored, kv)
        buckets.index_meta.put(INDEXED_KEY, MAIN.pack(main_of(rows[-1][0])))
        bumps += [stored for stored, kv in rows if not kv]
        done += len(rows)
        waiting += len(rows) + sum([len(kv) for _, kv in rows]) // _ROW_COST_BYTES
        if waiting >= _BATCH_ROWS:
            waiting = 0
            _commit(backend)
            progress.report("building the index", done, buckets.key.entries())
            yield
    for stored in bumps[:-1]:  # Go's etcd keeps only the empty row of the last --bump-revision
        buckets.key.delete(stored)
    buckets.index_meta.put(LAYOUT_KEY, LAYOUT)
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
