"""The owners of the streams that send from the key space: watches and long ranges."""

from __future__ import annotations

from collections import deque
from typing import Final

from corum.common.values import MIB
from corum.mvcc.watch import WatchHub
from corum.server.core.context import NodeContext
from corum.server.core.streams import Stream

STREAM_BATCH_BYTES: Final = 32 * MIB
"""A range stream is passed on in batches: the transport ends a call with 512 MiB queued."""


class WatchStream(Stream):
    """While it is blocked, its watchers get no events. They catch up from the store later."""

    def __init__(self, hub: WatchHub, call: int) -> None:
        self._hub = hub
        self._call = call

    def blocked(self) -> None:
        self._hub.blocked(self._call)

    def writable(self) -> None:
        self._hub.unblocked(self._call)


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
