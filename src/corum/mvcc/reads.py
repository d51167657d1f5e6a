"""Reads keys and ranges at a revision, from the live buckets or from a view.

The same code serves the loop (small ranges, inside transactions) and worker threads (big ones, as
a `RangeJob` on a view). Results are the stored KeyValue bytes, to be spliced into an answer.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from itertools import chain
from operator import itemgetter
from typing import Final, TypeVar

from corum import errors
from corum.backend import Reader, schema
from corum.backend.thresholds import Thresholds
from corum.mvcc.changes import LongRevision, changes_since
from corum.mvcc.counts import KeyCounts, OverBudget
from corum.mvcc.index import (
    CREATE,
    DEAD,
    MOD,
    RECORD,
    STORED,
    VERSION,
    Index,
    Row,
)
from corum.mvcc.pages import PageCounts
from corum.mvcc.revision import MAIN, from_stored_key, is_tombstone
from corum.pb.codec.key_values import KeyValue, decode_kv, encode_kv, key_of
from corum.pb.codec.requests import (
    BY_CREATE,
    BY_MOD,
    BY_VALUE,
    BY_VERSION,
    DESCEND,
    EVERYTHING,
    NONE,
    RangeOptions,
)
from corum.pb.codec.results import RangeResult

_FIELDS: Final[dict[int, Callable[[bytes], bytes]]] = {
    BY_VERSION: itemgetter(VERSION),
    BY_CREATE: itemgetter(CREATE),
    BY_MOD: itemgetter(MOD),
}
_STEP_MIN: Final = 16
_COUNT_DISCOUNT: Final = 8  # counting a key is this many times cheaper than fetching it
PIECE_BYTES: Final = 1 << 20
"""Bytes of KeyValues that a worker copies at once."""
BUDGET_KEY_BYTES: Final = 4_096
"""Bytes that a read may fetch for each key of its budget."""
_SAMPLE_BYTES: Final = 64 << 10
_SAMPLE_KEYS: Final = 16
_ESTIMATE_KEYS: Final = 8_000
KEY_COST_BYTES: Final = 256
"""Finding a KeyValue takes as long as copying this many bytes."""
_CHANGE_COST: Final = 16  # looking at one change takes as long as counting this many keys

T = TypeVar("T")


def bounds(key: bytes, end: bytes) -> tuple[bytes, bytes | None]:
    """Convert a request's key and range_end to [start, end). An end of None is unbounded."""
    if not end:
        return key, key + b"\0"
    return key, None if end == b"\0" else end


class ReadView:
    """Reads a store at `revision`. On the loop's instance, each write advances `revision`."""

    __slots__ = (
        "compacted",
        "counts",
        "dead",
        "index",
        "key",
        "live",
        "pages",
        "retained",
        "revision",
        "thresholds",
    )

    def __init__(
        self,
        bucket: Callable[[str], Reader],
        counts: KeyCounts,
        live: int,
        dead: int,
        thresholds: Thresholds,
    ) -> None:
        self.thresholds = thresholds
        self.index = Index(bucket)
        self.key = bucket(schema.KEY)
        self.counts = counts
        self.pages = PageCounts(thresholds.page_counts_max)
        self.live = live
        self.dead = dead
        self.revision = 1
        self.compacted = -1
        self.retained = -1
        """The history is complete from this revision on. It is below `compacted` while a
        compaction waits for watchers."""

    def count_deleted(self, keys: list[bytes]) -> None:
        """Update the counts for these sorted live keys, which are being deleted."""
        self.live -= len(keys)
        self.dead += len(keys)
        if self.counts:
            self.counts.changed(keys, -1)

    def get(self, key: bytes) -> bytes | None:
        """Return the current encoded KeyValue of `key`, or None."""
        record = self.index.get(key)
        if record is None or record[DEAD]:
            return None
        return self.key.get(record[STORED])

    def describe(self, key: bytes) -> KeyValue:
        """Return the key's current revisions, version and lease from the index; zeros if absent."""
        record = self.index.get(key)
        if record is None or record[DEAD]:
            return KeyValue(key)
        main, _, _, _, create, version, lease, _, _ = RECORD.unpack(record)
        return KeyValue(key, create, main, version, b"", lease)

    def kv_at(self, key: bytes, revision: int) -> bytes | None:
        """Return the encoded KeyValue of `key` at `revision`, or None if absent or compacted."""
        if revision < self.retained:
            return None
        record = self.index.get(key)
        if record is None:
            return None
        stored = self.index.at(record, revision)
        if stored is None or is_tombstone(stored):
            return None
        return self.key.get(stored)

    def check_revision(self, revision: int) -> None:
        """Raise COMPACTED or FUTURE_REV if `revision` is unreadable.

        Zero or less means the newest.
        """
        if revision > self.revision:
            raise errors.FUTURE_REV()
        if 0 < revision < self.compacted:
            raise errors.COMPACTED()

    def range(
        self,
        key: bytes,
        end: bytes = b"",
        options: RangeOptions = EVERYTHING,
        *,
        budget: int = 0,
    ) -> RangeResult:
        """Read `key`, or the range [key, end), according to `options`.

        With `budget`, raises OverBudget rather than look at more than about that many keys.
        """
        current = self.revision
        at = self._checked(options.revision)
        if not end and not (options.filtered or options.count_only or options.keys_only):
            kv = self.kv_at(key, at) if at else self.get(key)
            kvs = [] if kv is None else [kv]
            return RangeResult(kvs, len(kvs), False, current)
        if options.is_verbatim:
            stored, result = self.locate(key, end, options, budget)
            result.kvs.extend(self.fetch(stored, budget))
            return result
        start, stop = bounds(key, end)
        if options.count_only:
            return RangeResult([], self._count(start, stop, at, budget), False, current)
        if options.plain and options.limit <= 0 and not budget:
            kvs = list(chain.from_iterable(self._chunks(start, stop, options, at)))
            return RangeResult(kvs, len(kvs), False, current)
        whole = options.sort_order != NONE or options.filtered
        wanted = 0 if whole or options.limit <= 0 else options.limit + 1
        found, rest = self._select(self._alive, start, stop, at, wanted, budget)
        count = self._total(start, stop, at, len(found), rest, budget)
        if wanted:
            found = found[:wanted]
        if options.filtered:
            found = _filtered(found, options)
        kvs, more = self._finish(found, options, budget)
        return RangeResult(kvs, count, more, current)

    def locate(
        self, key: bytes, end: bytes, options: RangeOptions, budget: int
    ) -> tuple[list[bytes], RangeResult]:
        """Like `range` for verbatim options, but return the stored keys in place of `kvs`."""
        start, stop = bounds(key, end)
        at, limit = self._checked(options.revision), max(options.limit, 0)
        found, rest = self._select(self._records, start, stop, at, limit and limit + 1, budget)
        if not limit and 0 < budget < len(found):
            raise OverBudget
        count = self._total(start, stop, at, len(found), rest, budget)
        more = 0 < limit < len(found)
        stored = _stored(found[:limit] if more else found)
        return stored, RangeResult([], count, more, self.revision)

    def chunks(
        self, key: bytes, end: bytes, options: RangeOptions
    ) -> Generator[list[bytes], None, tuple[int, bytes | None]]:
        """Yield a plain range in lists of about `PIECE_BYTES`.

        Returns the count and the next page's first key, if any. Streaming keeps a large response in
        memory only once, in its encoded form.
        """
        assert options.plain, "sorted or filtered: needs all of it at once"
        if options.limit <= 0:
            start, stop = bounds(key, end)
            count = 0
            for kvs in self._chunks(start, stop, options, self._checked(options.revision)):
                count += len(kvs)
                yield kvs
            return count, None
        stored, result = self.locate(key, end, options, 0)
        piece: list[bytes] = []
        for piece in self.pieces(stored):
            yield piece
        return result.count, key_of(piece[-1]) + b"\0" if result.more else None

    def part(
        self, start: bytes, end: bytes | None, options: RangeOptions, step: int, size_bytes: int
    ) -> tuple[list[bytes], bytes | None]:
        """Scan `step` keys. Return up to about `size_bytes` of KeyValues, and the next key."""
        rows, rest = self._alive(start, end, self._checked(options.revision), step)
        if options.keys_only:
            headers = [_header_only(key, record) for key, record in rows]
            kvs = next(in_pieces(headers, size_bytes)) if headers else headers
        else:
            kvs = self.key.get_some([record[STORED] for _, record in rows], size_bytes)
        return kvs, rows[len(kvs)][0] if len(kvs) < len(rows) else rest

    def estimate(self, key: bytes, end: bytes, options: RangeOptions) -> int:
        """Roughly estimate a range's cost in bytes, from a bounded count and its first values."""
        start, stop = bounds(key, end)
        keys, rest = self.index.current.count(start, stop, _ESTIMATE_KEYS)
        if rest is not None:
            keys *= 4
        if options.plain and options.limit > 0:
            keys = min(keys, options.limit)
        if options.count_only or options.keys_only:
            return keys * KEY_COST_BYTES
        records, _ = self._records(start, stop, 0, _SAMPLE_KEYS)
        sample = self.key.get_some(_stored(records), _SAMPLE_BYTES)
        return keys * (KEY_COST_BYTES + sum(map(len, sample)) // max(1, len(sample)))

    # ---- the parts of a range

    def _total(
        self,
        start: bytes,
        end: bytes | None,
        at: int,
        found: int,
        rest: bytes | None,
        budget: int,
    ) -> int:
        """Count the keys in [start, end). `found` keys before `rest` are already counted."""
        if rest is None:
            return found
        if at:
            known = self._known(start, end, at, budget)
            if known is not None:
                return known
        return found + self._count(rest, end, at, budget)

    def _known(self, start: bytes, end: bytes | None, at: int, budget: int) -> int | None:
        """Count the keys in [start, end) at a past revision, using the cached counts of earlier
        pages."""
        return self.pages.count(at, start, end, lambda a, b: self._count_past(a, b, at, budget))

    def _checked(self, revision: int) -> int:
        """Validate `revision` and return it, or 0 if it means the current revision."""
        if revision <= 0:
            return 0
        self.check_revision(revision)
        return revision if revision < self.revision else 0

    def _alive(
        self, start: bytes, end: bytes | None, at: int, step: int
    ) -> tuple[list[Row], bytes | None]:
        """Scan `step` keys. Returns the rows alive at `at`, and the key to continue at."""
        rows = self.index.current.range(start, end, step)
        rest = rows[-1][0] + b"\0" if len(rows) == step else None
        if at:
            return self._as_of(rows, at), rest
        if self.dead:
            return [row for row in rows if not row[1][DEAD]], rest
        return rows, rest

    def _records(
        self, start: bytes, end: bytes | None, at: int, step: int
    ) -> tuple[list[bytes], bytes | None]:
        """Scan like `_alive`, but return only the records. Older ones hold only `STORED`."""
        records, rest = self.index.current.values(start, end, step)
        if not at:
            return [one for one in records if not one[DEAD]] if self.dead else records, rest
        found: list[bytes] = []
        after = MAIN.pack(at + 1)
        for record in records:
            if record >= after:
                stored = self.index.at(record, at)
                if stored is not None and not is_tombstone(stored):
                    found.append(stored)
            elif not record[DEAD]:
                found.append(record)
        return found, rest

    def _chunks(
        self, start: bytes, end: bytes | None, options: RangeOptions, at: int
    ) -> Iterator[list[bytes]]:
        """Yield KeyValues in key order, in chunks.

        A million row tuples at once would keep the garbage collector busy for 100 ms.
        """
        rest: bytes | None = start
        while rest is not None:
            if options.keys_only:
                rows, rest = self._alive(rest, end, at, self.thresholds.chunk_keys)
                yield [_header_only(key, record) for key, record in rows]
            else:
                records, rest = self._records(rest, end, at, self.thresholds.chunk_keys)
                yield from self.pieces(_stored(records))

    def _select(
        self,
        read: Callable[[bytes, bytes | None, int, int], tuple[list[T], bytes | None]],
        start: bytes,
        end: bytes | None,
        at: int,
        limit: int,
        budget: int,
    ) -> tuple[list[T], bytes | None]:
        """Collect about `limit` keys (0: all) that are alive at revision `at`.

        `read` is `_alive` or `_records`. Returns its results and the key to continue at.
        """
        found: list[T] = []
        looked = 0
        rest: bytes | None = start
        while rest is not None and not (limit and len(found) >= limit):
            # Some keys may turn out to be deleted, so keep a minimum step size.
            step = max(limit - len(found), _STEP_MIN) if limit else self.thresholds.chunk_keys
            if budget:
                if looked > budget:
                    raise OverBudget
                step = min(step, budget + 1 - looked)
            rows, rest = read(rest, end, at, step)
            found += rows
            looked += step
        return found, rest

    def _as_of(self, rows: list[Row], revision: int) -> list[Row]:
        """Return the rows as they were at `revision`, omitting keys that did not exist then."""
        out: list[Row] = []
        bound = MAIN.pack(revision)
        for row in rows:
            key, record = row
            if record[MOD] <= bound:
                if not record[DEAD]:
                    out.append(row)
                continue
            stored = self.index.at(record, revision)
            if stored is not None and not is_tombstone(stored):
                kv = self.key.get(stored)
                assert kv is not None, f"{stored.hex()} is in the history but not in the store"
                old = decode_kv(kv)
                main, sub = from_stored_key(stored)
                fields = (main, b"_", sub, False, old.create_revision, old.version, old.lease, 0, 0)
                out.append((key, RECORD.pack(*fields)))
        return out

    def _count(self, start: bytes, end: bytes | None, at: int, budget: int) -> int:
        if at:
            known = self._known(start, end, at, budget)
            if known is None:
                known = self._count_by_changes(start, end, at, budget)
            return self._count_past(start, end, at, budget) if known is None else known
        if end is None and start <= b"\0":
            return self.live
        budget *= _COUNT_DISCOUNT
        live, dead = self.live, self.dead
        return self.counts.count(start, end, self._walk, live=live, dead=dead, budget=budget)

    def _count_by_changes(
        self, start: bytes, end: bytes | None, at: int, budget: int
    ) -> int | None:
        """Count the keys at a past revision by adjusting the current count for later changes.

        Returns None if counting one by one is faster.
        """
        if self.revision - at > self.live // _CHANGE_COST:
            return None
        count = self._count(start, end, 0, budget)
        left = min(count // _CHANGE_COST, budget or count)
        if self.revision - at > left:
            return None
        changed: set[bytes] = set()
        revision = at
        chunk, excess_max = self.thresholds.chunk_keys, self.thresholds.long_revision_changes
        try:
            while changes := changes_since(
                self.key, revision + 1, min(left + 1, chunk), excess_max
            ):
                revision = changes[-1][0]
                # Charge a full step even if large values ended it early.
                left -= len(changes) if revision >= self.revision else chunk
                if left < 0 or (left == 0 and revision < self.revision):
                    return None
                changed.update([key for _, key, _ in changes])
        except LongRevision:
            return None
        for key in changed:
            record = self.index.get(key) if start <= key and (end is None or key < end) else None
            if record is not None:
                count += self._was_alive(record, at, MAIN.pack(at + 1)) - (not record[DEAD])
        return count

    def _count_past(self, start: bytes, end: bytes | None, at: int, budget: int) -> int:
        """Count the keys in [start, end) at a past revision by checking each one."""
        number = looked = 0
        after = MAIN.pack(at + 1)
        rest: bytes | None = start
        while rest is not None:
            if budget and looked > budget:
                raise OverBudget
            records, rest = self.index.current.values(rest, end, self.thresholds.chunk_keys)
            number += sum([self._was_alive(record, at, after) for record in records])
            looked += self.thresholds.chunk_keys
        return number

    def _was_alive(self, record: bytes, at: int, after: bytes) -> bool:
        """Whether the record's key existed at revision `at`. `after` is `at + 1`, packed."""
        if record < after:
            return not record[DEAD]
        stored = self.index.at(record, at)
        return stored is not None and not is_tombstone(stored)

    def _walk(self, start: bytes, end: bytes | None, rows: int) -> tuple[int, bytes | None]:
        if self.dead:
            records, rest = self.index.current.values(start, end, rows)
            return len([record for record in records if not record[DEAD]]), rest
        return self.index.current.count(start, end, rows)

    def _finish(
        self, found: list[Row], options: RangeOptions, budget: int
    ) -> tuple[list[bytes], bool]:
        """Sort and limit the rows. Return their KeyValues and whether the limit left any out."""
        order, target, limit = options.sort_order, options.sort_target, options.limit
        descend = order == DESCEND
        if target == BY_VALUE:
            kvs = self.fetch([record[STORED] for _, record in found], budget)
            kvs.sort(key=lambda kv: decode_kv(kv).value, reverse=descend)
            more = 0 < limit < len(kvs)
            kvs = kvs[:limit] if more else kvs
            return ([_without_value(kv) for kv in kvs] if options.keys_only else kvs), more
        field = _FIELDS.get(target)  # None: sort by key, also for an unknown target
        if field is not None:
            found.sort(key=lambda row: field(row[1]), reverse=descend)
        elif descend:
            found.reverse()
        more = 0 < limit < len(found)
        if more:
            found = found[:limit]
        if options.keys_only:
            return [_header_only(key, record) for key, record in found], more
        return self.fetch([record[STORED] for _, record in found], budget), more

    def fetch(self, keys: list[bytes], budget: int = 0) -> list[bytes]:
        """Return the KeyValues with these stored keys.

        With a `budget` of keys, raises OverBudget as soon as the estimated total size exceeds it.
        """
        if not budget:
            return list(chain.from_iterable(self.pieces(keys)))
        kvs = self.key.get_some(keys, _SAMPLE_BYTES)
        while (done := len(kvs)) < len(keys):
            if sum(map(len, kvs)) * len(keys) > budget * BUDGET_KEY_BYTES * done:
                raise OverBudget
            kvs += self.key.get_some(keys[done:], PIECE_BYTES)
        return kvs

    def pieces(self, stored: list[bytes]) -> Iterator[list[bytes]]:
        """Yield the KeyValues with these stored keys, in lists of about `PIECE_BYTES`."""
        chunk = self.thresholds.chunk_keys
        for at in range(0, len(stored), chunk):
            keys = stored[at : at + chunk]
            while keys:
                kvs = self.key.get_some(keys, PIECE_BYTES)
                done = len(kvs)
                del keys[:done]
                yield kvs


def in_pieces(kvs: list[bytes], size_bytes: int = PIECE_BYTES) -> Iterator[list[bytes]]:
    """Split KeyValues into lists that end after `size_bytes`."""
    piece: list[bytes] = []
    bytes_left = size_bytes
    for kv in kvs:
        piece.append(kv)
        bytes_left -= len(kv)
        if bytes_left <= 0:
            yield piece
            piece, bytes_left = [], size_bytes
    if piece:
        yield piece


def _stored(records: list[bytes]) -> list[bytes]:
    return [record[STORED] for record in records]


def _filtered(rows: list[Row], options: RangeOptions) -> list[Row]:
    for field, low, high in (
        (_FIELDS[BY_MOD], options.min_mod_revision, options.max_mod_revision),
        (_FIELDS[BY_CREATE], options.min_create_revision, options.max_create_revision),
    ):
        if high:
            bound = MAIN.pack(max(high, 0))
            rows = [row for row in rows if field(row[1]) <= bound]
        if low > 0:
            bound = MAIN.pack(low)
            rows = [row for row in rows if field(row[1]) >= bound]
    return rows


def _header_only(key: bytes, record: bytes) -> bytes:
    main, _, _, _, create, version, lease, _, _ = RECORD.unpack(record)
    return encode_kv(key, create, main, version, b"", lease)


def _without_value(kv: bytes) -> bytes:
    old = decode_kv(kv)
    return encode_kv(old.key, old.create_revision, old.mod_revision, old.version, b"", old.lease)
