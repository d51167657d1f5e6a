"""Sends the chunks of a RangeStream call as fast as its client reads them."""

from __future__ import annotations

from collections import deque
from typing import Final

from corum import errors
from corum.backend import BackendCorrupt
from corum.common.values import MIB
from corum.mvcc.reads import bounds
from corum.pb.codec.requests import RangeOptions
from corum.pb.codec.responses import kv_fields, range_tail
from corum.pb.codec.results import RangeResult
from corum.server.core.context import NodeContext
from corum.server.core.stores import Stores
from corum.server.core.streams import Stream
from corum.server.reads.fair_queue import Ticket
from corum.server.reads.large_answers import CHUNK_BYTES

STREAM_BATCH_BYTES: Final = 32 * MIB
"""A range stream is passed on in batches: the transport ends a call with 512 MiB queued."""
FIRST_STEP_KEYS: Final = 16


class RangeStream(Stream):
    """Sends the next batch of chunks whenever the client has caught up."""

    def __init__(self, context: NodeContext, call: int, chunks: list[bytes]) -> None:
        self._context = context
        self._call = call
        self._chunks = deque(chunks)

    def writable(self) -> None:
        chunks, out, size_bytes = self._chunks, self._context.out, 0
        while chunks and size_bytes < STREAM_BATCH_BYTES:
            size_bytes += len(chunks[0])
            out.messages.append((self._call, chunks.popleft()))
        if not chunks:
            del self._context.streams.owners[self._call]
            out.finish(self._call)


class RangeInParts(Stream):
    """Reads each chunk only when the client has taken the earlier ones, all at one revision.

    As in etcd, the call fails if that revision is compacted meanwhile.
    """

    def __init__(
        self, context: NodeContext, stores: Stores, ticket: Ticket, due: dict[RangeInParts, None]
    ) -> None:
        """The stream is in `due` whenever it wants a call of `send_next`."""
        self.ticket = ticket
        self._out = context.out
        self._store = store = stores.kv
        self._due = due
        self._header = stores.headers.at(store.revision)
        request = ticket.request
        revision: int = request.revision if request.revision > 0 else store.revision
        self._options = RangeOptions(revision, keys_only=request.keys_only)
        self._start, self._end = bounds(request.key, request.range_end)
        self._step = FIRST_STEP_KEYS
        self._count = 0

    def blocked(self) -> None:
        self._due.pop(self, None)

    def writable(self) -> None:
        self._due[self] = None

    def send_next(self) -> None:
        ticket, out, reads = self.ticket, self._out, self._store.reads
        if ticket.has_ended:
            return
        try:
            kvs, rest = reads.part(self._start, self._end, self._options, self._step, CHUNK_BYTES)
        except (errors.EtcdError, BackendCorrupt) as error:
            out.error(ticket.call, error)
            return
        self._count += len(kvs)
        if rest is None:
            tail = range_tail(RangeResult([], self._count, False, self._options.revision))
            out.messages.append((ticket.call, kv_fields(kvs, self._header, tail, is_streamed=True)))
            out.finish(ticket.call)
            ticket.has_ended = True
            return
        if kvs:
            out.messages.append((ticket.call, kv_fields(kvs, is_streamed=True)))
        # Keys beyond a full chunk are scanned again for the next, so the step follows their size.
        is_full = sum(map(len, kvs)) >= CHUNK_BYTES
        self._step = len(kvs) if is_full else min(2 * self._step, reads.thresholds.chunk_keys)
        self._start = rest
        self.writable()
