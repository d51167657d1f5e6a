"""Computes HashKV and Hash, with the same results as Go etcd for the same history.

Both are CRC-32C over keys and values in order (etcd: server/storage/mvcc/hash.go@v3.6). They read
everything, so they run in a worker on a view.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import chain

from corum._transport import crc32c
from corum.backend import View, schema
from corum.common.values import value
from corum.mvcc.index import ENDED, LAST_STORED, MOD, STORED, Row
from corum.mvcc.reads import ReadView
from corum.mvcc.revision import MAIN, is_tombstone, stored_key
from corum.pb.codec.key_values import key_of
from corum.pb.codec.requests import RangeOptions


@value
class HashKv:
    """HashKVResponse without header; `compact_revision` is -1 before the first compaction."""

    hash: int
    compact_revision: int
    hash_revision: int


def _over(rows: Iterable[Row], crc: int) -> int:
    return crc32c(b"".join(chain.from_iterable(rows)), crc)


class HashKvJob:
    """Computes HashKV. Call `run` in a worker; it closes the view.

    At revision R of a store compacted at C, the hash covers all revisions above C, plus the older
    revisions that are alive at R, even if they are deleted later. If no key is alive at R, it
    covers those alive at C instead (a quirk of etcd that has become part of the format). A
    tombstone exactly at C never counts: whether it is kept differs between etcd's versions. The
    result does not depend on the progress of a running compaction. A revision before the first
    hashes no rows.
    """

    __slots__ = ("_reads", "_revision", "_view")

    def __init__(self, view: View, reads: ReadView, revision: int) -> None:
        self._view = view
        self._reads = reads
        self._revision = revision

    def run(self) -> HashKv:
        """Compute the hash and close the view. Runs in a worker thread."""
        try:
            return HashKv(self._hash(), self._reads.compacted, self._revision)
        finally:
            self._view.close()

    def _hash(self) -> int:
        key = self._view.bucket(schema.KEY)
        compacted, revision = self._reads.compacted, self._revision
        crc = crc32c(schema.KEY.encode(), 0)
        if revision <= 0:
            return crc
        behind = stored_key(max(compacted + 1, 0), 0)
        if compacted >= 0:
            gone = self._superseded(compacted, revision if self._keeps_any() else compacted)
            for rows in key.scan(end=behind):
                crc = _over([r for r in rows if len(r[0]) == 17 and r[0] not in gone], crc)
        for rows in key.scan(behind, stored_key(revision + 1, 0)):
            crc = _over(rows, crc)
        return crc

    def _keeps_any(self) -> bool:
        """Whether etcd would keep any row in a compaction to the hashed revision.

        A key deleted at exactly that revision does not count, even if it was put again.
        """
        at = self._revision
        written = self._view.bucket(schema.KEY).scan(stored_key(at, 0), stored_key(at + 1, 0))
        deleted = {key_of(kv) for rows in written for key, kv in rows if is_tombstone(key)}
        options = RangeOptions(revision=at, limit=len(deleted) + 1)
        alive = self._reads.range(b"\0", b"\0", options).kvs
        if any(key_of(kv) not in deleted for kv in alive):
            return True
        # Go's etcd counts the empty row of --bump-revision as a live key.
        old = self._view.bucket(schema.KEY).scan(end=stored_key(self._reads.compacted + 1, 0))
        return any(not kv for rows in old for _, kv in rows)

    def _superseded(self, compacted: int, revision: int) -> set[bytes]:
        """Return the stored keys up to `compacted` that were superseded at or before `revision`."""
        old, new = MAIN.pack(compacted), MAIN.pack(revision)
        found: set[bytes] = set()
        for rows in self._view.bucket(schema.HISTORY).scan():
            found.update([r[STORED] for _, r in rows if r[MOD] <= old and r[ENDED] <= new])
        index = self._reads.index
        for rows in self._view.bucket(schema.DEAD).scan(end=stored_key(revision + 1, 0)):
            records = [index.get(key_of(kv)) for _, kv in rows]
            lasts = [record[LAST_STORED] for record in records if record is not None]
            found.update([stored for stored in lasts if stored[MOD] <= old])
        return found


class HashJob:
    """Hashes the whole backend. Call `run` in a worker; it closes the view."""

    __slots__ = ("_view",)

    def __init__(self, view: View) -> None:
        self._view = view

    def run(self) -> int:
        """Return the CRC of the names, keys and values of etcd's buckets."""
        try:
            crc = 0
            for name in schema.ETCD_BUCKETS:
                crc = crc32c(name.encode(), crc)
                for rows in self._view.bucket(name).scan():
                    kept = rows
                    if name == schema.META:
                        kept = [row for row in rows if row[0] not in schema.UNHASHED_META]
                    crc = _over(kept, crc)
            return crc
        finally:
            self._view.close()
