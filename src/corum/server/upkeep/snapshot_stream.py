"""Streams the backend to a client as a bbolt file, as fast as the client reads it.

A worker produces chunks of 32 KiB, as in etcd. The last message holds the file's SHA-256, which
`remaining_bytes` does not count (rpc §8). At most `PIECES` chunks are in memory in addition to the
client's send queue.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterator
from typing import Any, Final

from corum import errors
from corum.backend import BackendCorrupt, View
from corum.backend.bbolt import Image, image_of
from corum.pb import rpc
from corum.server.core.outbox import Outbox
from corum.server.core.ports import Jobs
from corum.server.core.streams import Stream

BLOB_BYTES: Final = 32 * 1024
PIECES: Final = 32
STALLED: Final = "etcdserver: the snapshot was cancelled because the client stopped reading it"


class SnapshotStream(Stream):
    """One client's download."""

    def __init__(
        self,
        call: int,
        view: View,
        version: str,
        out: Outbox,
        jobs: Jobs,
        finished: Callable[[int], None],
    ) -> None:
        """The stream closes `view` when it ends."""
        self.call = call
        self._view = view
        self._version = version
        self._out = out
        self._jobs = jobs
        self._finished = finished
        self._pieces: Iterator[bytes] | None = None
        self._blocked = False
        self._working = False
        self._gone = False

    def start(self) -> None:
        self._work()

    def blocked(self) -> None:
        self._blocked = True

    def writable(self) -> None:
        self._blocked = False
        self._work()

    def gone(self) -> None:
        """End the download, after any running worker job has finished."""
        self._gone = True
        if not self._working:
            self._end()

    def _expired(self) -> None:
        if self._blocked and not self._gone:
            self._out.error(self.call, errors.EtcdError(errors.DEADLINE_EXCEEDED, STALLED))
            self.gone()

    def _work(self) -> None:
        if not (self._working or self._blocked or self._gone):
            self._working = True
            self._jobs.start(self._produce, self._produced)

    def _produce(self) -> tuple[list[bytes], bool]:
        """Return the next messages, and whether they are the last. Runs in a worker."""
        if self._gone:
            return [], True
        if self._pieces is None:
            self._pieces = self._messages(image_of(self._view))
        batch: list[bytes] = []
        for message in self._pieces:
            batch.append(message)
            if len(batch) == PIECES:
                return batch, False
        return batch, True

    def _messages(self, image: Image) -> Iterator[bytes]:
        digest, remaining = hashlib.sha256(), image.size
        for chunk in image.chunks():
            for at in range(0, len(chunk), BLOB_BYTES):
                blob = chunk[at : at + BLOB_BYTES]
                digest.update(blob)
                remaining -= len(blob)
                yield self._message(remaining, blob)
        yield self._message(0, digest.digest())

    def _message(self, remaining: int, blob: bytes) -> bytes:
        response = rpc.SnapshotResponse(remaining_bytes=remaining, blob=blob, version=self._version)
        return response.SerializeToString()

    def _produced(self, result: Any) -> None:
        self._working = False
        self._view.renew(self._expired)
        if isinstance(result, BackendCorrupt):
            # After Unavailable, Go's client would ask this member again for ever.
            result = errors.EtcdError(errors.DATA_LOSS, errors.DAMAGED_TEXT)
        if self._gone:
            self._end()
        elif isinstance(result, BaseException):
            self._out.error(self.call, result)
            self._end()
        else:
            batch, last = result
            self._out.messages += [(self.call, message) for message in batch]
            if last:
                self._out.finish(self.call)
                self._end()
            else:
                self._jobs.start(lambda: None, lambda _: self._work())

    def _end(self) -> None:
        self._gone = True
        self._view.close()
        self._finished(self.call)
