"""Reads a bbolt file while it arrives, if its writer stored the pages in the order of the keys.

A bbolt page does not record its bucket or whether it is in use; that only follows from the end of
the file. So corum's writer adds a marker to page 0, after the part that bbolt reads. It lists the
first and last page of each bucket, whose leaves are in key order. Files without the marker, such as
those of Go's etcd, can be read only when they are complete. The reader checks that page 0, the
numbers in the pages and the catalog at the end agree. The unused end of the catalog's page holds a
checksum of the file, unless a release before 0.4.0 wrote it. Pure; holds one piece in memory.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from struct import Struct
from struct import error as StructError
from typing import Final, NamedTuple

from corum._transport import crc32c
from corum.backend.bbolt_format import (
    BRANCH,
    BUCKET,
    CHECKSUM,
    HEADER,
    LEAF,
    NESTED,
    PAGE_BYTES,
    BboltError,
    Row,
    fnv1a,
)
from corum.backend.bbolt_read import Page, leaf_elements, leaf_rows

MARK_AT: Final = 1_024
"""Offset of the mark in page 0."""
HEAD_BYTES: Final = PAGE_BYTES
"""The first bytes of a file, which show whether its pages are in order."""
_MARK: Final = b"corum: buckets in order, 1\n"
_COUNT: Final = Struct("<I")
_SPAN: Final = Struct("<HQQ")
_SUM_MARK: Final = b"corum: crc32"
_SUM: Final = Struct(f"<{len(_SUM_MARK)}sI")


class Span(NamedTuple):
    """The page range [first, end) that holds one bucket."""

    name: bytes
    first: int
    end: int


def mark_of(spans: Sequence[Span]) -> bytes:
    """Encode `spans` as the marker for page 0. Return b"" if it does not fit."""
    parts = [_COUNT.pack(len(spans))]
    for span in spans:
        parts += (_SPAN.pack(len(span.name), span.first, span.end), span.name)
    body = b"".join(parts)
    mark = _MARK + body + CHECKSUM.pack(fnv1a(body))
    return mark if MARK_AT + len(mark) <= PAGE_BYTES else b""


def with_checksum(crc: int, page: bytes, used_bytes: int) -> bytes:
    """Add the checksum to a file's last page, if it fits. `crc` covers all earlier pages."""
    body = page[: -_SUM.size]
    return body + _SUM.pack(_SUM_MARK, crc32c(body, crc)) if used_bytes <= len(body) else page


def spans_of(head: bytes) -> list[Span] | None:
    """Decode the spans from a file's first `HEAD_BYTES`. Return None without a valid marker."""
    at = MARK_AT + len(_MARK)
    if head[MARK_AT:at] != _MARK:
        return None
    start, spans = at, list[Span]()
    try:
        (count,) = _COUNT.unpack_from(head, at)
        at += _COUNT.size
        for _ in range(count):
            size, first, end = _SPAN.unpack_from(head, at)
            at += _SPAN.size + size
            spans.append(Span(head[at - size : at], first, end))
        (checksum,) = CHECKSUM.unpack_from(head, at)
    except StructError:
        return None
    return spans if checksum == fnv1a(head[start:at]) else None


class Arrival:
    """An incremental parser: takes a bbolt file's bytes in order and yields its rows."""

    def __init__(self, spans: Sequence[Span]) -> None:
        self._spans = list(spans)
        self._at = 0
        """The index of the span being read. The catalog follows the last span."""
        self._page = 0
        self._rest = b""
        self._last_key: bytes | None = None
        self._roots: list[int] = []
        self._root = 0
        self._whole = False
        self._crc = 0
        """The checksum of the bytes before `_rest`."""

    def feed(self, *pieces: bytes) -> Iterator[tuple[bytes, list[Row]]]:
        """Parse more bytes, and yield (bucket, sorted rows) for complete pages.

        Raises BboltError.
        """
        data = b"".join((self._rest, *pieces))
        start, size = 0, len(data)
        waiting: list[Row] = []
        while size - start >= PAGE_BYTES:
            if self._page < 2:  # the meta pages, which `Database` checks when it reads the file
                self._page, start = self._page + 1, start + PAGE_BYTES
                continue
            id_, kind, count, overflow = HEADER.unpack_from(data, start)
            stop = start + (1 + overflow) * PAGE_BYTES
            self._check(id_, kind, overflow)
            if stop > size:
                break
            if kind == LEAF:
                waiting += self._rows(Page(data, id_, kind, count, start, stop))
            self._root, self._page, start = self._page, self._page + 1 + overflow, stop
            ended = self._end_of_span()
            if ended is not None and waiting:
                yield ended, waiting
                waiting = []
        self._rest = data[start:]
        self._add_to_checksum(data[:start])
        if waiting:
            yield self._spans[self._at].name, waiting

    def _add_to_checksum(self, pages: bytes) -> None:
        if self._whole and pages:
            mark, expected = _SUM.unpack(pages[-_SUM.size :])
            if mark == _SUM_MARK and crc32c(pages[: -_SUM.size], self._crc) != expected:
                raise BboltError("the file was damaged on its way")
        self._crc = crc32c(pages, self._crc)

    def _check(self, number: int, kind: int, overflow: int) -> None:
        if self._whole:
            raise BboltError(f"page {self._page} is behind the last one")
        if number != self._page or kind not in (BRANCH, LEAF):
            raise BboltError(f"page {self._page} calls itself {number}, of kind {kind:#x}")
        if self._at < len(self._spans):
            span = self._spans[self._at]
            if not span.first <= number <= number + overflow < span.end:
                raise BboltError(f"page {number} is not one of bucket {span.name!r}")

    def _rows(self, page: Page) -> list[Row]:
        if self._at == len(self._spans):
            self._check_catalog(leaf_elements(page))
            return []
        rows = leaf_rows(page, self._spans[self._at].name, self._last_key)
        if rows:
            self._last_key = rows[-1][0]
        return rows

    def _check_catalog(self, elements: list[tuple[int, bytes, bytes]]) -> None:
        """Check that the catalog names the buckets and roots that were received."""
        expected = [
            (NESTED, span.name, BUCKET.pack(root, 0))
            for span, root in zip(self._spans, self._roots, strict=True)
        ]
        if elements != expected:
            raise BboltError("the catalog of buckets is not the one that was announced")
        self._whole = True

    def _end_of_span(self) -> bytes | None:
        """If the current bucket is complete, return its name and move to the next."""
        if self._at == len(self._spans) or self._page != self._spans[self._at].end:
            return None
        self._roots.append(self._root)
        self._at += 1
        self._last_key = None
        return self._spans[self._at - 1].name

    def finish(self) -> None:
        """Complete the import after the last piece. Raises BboltError if something is missing."""
        if not self._whole or self._rest:
            raise BboltError(f"the file ends at page {self._page}, before its catalog")
