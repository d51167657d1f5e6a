"""Sends the chunks of a RangeStream call as fast as its client reads them."""

from __future__ import annotations

from collections import deque
from typing import Final

from corum.common.values import MIB
from corum.server.core.context import NodeContext
from corum.server.core.streams import Stream

STREAM_BATCH_BYTES: Final = 32 * MIB
"""A range stream is passed on in batches: the transport ends a call with 512 MiB queued."""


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
