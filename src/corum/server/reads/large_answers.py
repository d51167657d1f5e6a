"""Encodes large answers in pieces, in a worker.

This module is not compiled, so that the loop's thread can run between two pieces.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator
from itertools import accumulate
from threading import Lock
from typing import Final

from corum.backend import View
from corum.mvcc.reads import ReadView, in_pieces
from corum.mvcc.store import RangeJob
from corum.mvcc.txn import read
from corum.pb.codec.headers import revision_only
from corum.pb.codec.responses import kv_fields, range_tail, txn_body, txn_range_head
from corum.pb.codec.results import RangeResult, TxnResult
from corum.server.reads.fair_queue import Ticket

CHUNK_BYTES: Final = 262_144
"""A RangeStream message is sent once its KeyValues reach this size."""
SLICE_KEYS: Final = 5_000
TURN_S: Final = 0.02


class Cancelled(Exception):
    """Aborts a job whose call has ended."""


def big_body(job: RangeJob, header: bytes, reading: Lock, ticket: Ticket) -> list[bytes]:
    """Encode a job's RangeResponse as a list of pieces, in a worker.

    The pieces are not joined: copying a million records at once would hold the GIL, and delay all
    puts, for 200 ms.
    """
    pieces = [header, *map(kv_fields, _read(job, reading, ticket))]
    pieces.append(_tail_of(job))
    return pieces


def big_txn_body(view: View, reads: ReadView, header: bytes, ticket: Ticket) -> list[bytes]:
    """Run a read-only transaction, and encode its response in pieces like `big_body`."""
    try:
        result = read(reads, ticket.request)
    finally:
        view.close()
    pieces = [header + txn_body(TxnResult(result.succeeded, []))]
    for one in result.responses:
        assert isinstance(one, RangeResult), "a transaction without writes"
        if ticket.has_ended:
            raise Cancelled
        body = [revision_only(one.revision)]
        for at in range(0, len(one.kvs), SLICE_KEYS):
            kvs = one.kvs[at : at + SLICE_KEYS]
            # Freeing them all at once would block the loop.
            one.kvs[at : at + SLICE_KEYS] = [b""] * len(kvs)
            body += [kv_fields(piece) for piece in in_pieces(kvs)]
        body.append(range_tail(one))
        pieces += [txn_range_head(sum(map(len, body))), *body]
    return pieces


def _read(job: RangeJob, reading: Lock, ticket: Ticket) -> Iterator[list[bytes]]:
    """Yield the job's pieces. Workers take turns, but wait at most `TURN_S` for a slow one.

    LMDB releases the GIL for each row, so two concurrent readers spend a third of their time
    switching threads.
    """
    pieces = job.stream()
    while True:
        has_turn = reading.acquire(timeout=TURN_S)
        try:
            piece = next(pieces, None)
        finally:
            if has_turn:
                reading.release()
        if piece is None:
            return
        if ticket.has_ended:
            pieces.close()  # closes the view
            raise Cancelled
        yield piece


def with_pauses(pieces: list[bytes], reading: Lock) -> Iterator[bytes]:
    """Yield the pieces, and wait between them while another thread reads the store."""
    for piece in pieces:
        if reading.acquire(timeout=TURN_S):
            reading.release()
        yield piece


def _tail_of(job: RangeJob) -> bytes:
    assert job.result is not None, "a stream that has ended has a result"
    return range_tail(job.result)


def range_chunks(
    pieces: Iterable[list[bytes]], header: bytes, tail: Callable[[], bytes]
) -> list[bytes]:
    """Split KeyValues into RangeStreamResponses. The last has the header, `more` and `count`."""
    chunks: list[bytes] = []
    waiting: list[bytes] = []
    for kvs in pieces:
        waiting += kvs
        ends = list(accumulate(map(len, waiting)))
        first = sent = 0
        while (last := bisect_left(ends, sent + CHUNK_BYTES)) < len(ends):
            chunks.append(kv_fields(waiting[first : last + 1], is_streamed=True))
            first, sent = last + 1, ends[last]
        del waiting[:first]
    chunks.append(kv_fields(waiting, header, tail(), is_streamed=True))
    return chunks


def big_stream(job: RangeJob, header: bytes, reading: Lock, ticket: Ticket) -> list[bytes]:
    """Run a range job and encode its result as RangeStreamResponses."""
    return range_chunks(_read(job, reading, ticket), header, lambda: _tail_of(job))
