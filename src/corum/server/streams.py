"""Notifies the source of each open stream when its client is slow or gone."""

from __future__ import annotations

from corum.mvcc.watch import WatchHub
from corum.server.core.key_waiters import LongCall
from corum.server.reads.ranges import Ranges
from corum.server.upkeep.maintenance import Downloads


class Streams:
    """Routes stream events to watches, range streams, snapshot downloads, locks and elections."""

    def __init__(self, watch: WatchHub, downloads: Downloads, ranges: Ranges) -> None:
        self._watch = watch
        self._downloads = downloads
        self._ranges = ranges
        self.long_calls: dict[int, LongCall] = {}

    def blocked(self, call: int) -> None:
        """Pause a stream whose send queue is over its high-water mark."""
        long = self.long_calls.get(call)
        if long is not None:
            long.blocked()
        elif not self._downloads.blocked(call):
            self._watch.blocked(call)

    def writable(self, call: int) -> None:
        """Resume a blocked stream."""
        long = self.long_calls.get(call)
        if long is not None:
            long.writable()
        elif not self._downloads.writable(call) and not self._ranges.writable(call):
            self._watch.unblocked(call)

    def full(self, client: object, is_full: bool) -> None:
        """Pause or resume all watches of a connection whose streams have too much unread."""
        self._watch.pause_client(client, is_full)

    def gone(self, call: int) -> None:
        """Cancel the download or multi-step call of a client that disconnected."""
        self._downloads.cancel(call)
        long = self.long_calls.get(call)
        if long is not None:
            long.gone()

    def leaderless(self) -> None:
        """Notify long calls that there has been no leader for several election timeouts."""
        for long in list(self.long_calls.values()):
            long.leaderless()
