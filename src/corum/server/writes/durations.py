"""Counts and times applied entries, for the metrics."""

from __future__ import annotations

from corum.server.writes.operations import NAMES
from corum.telemetry import metrics


class ApplyDurations:
    """Times whole batches, because reading the clock twice per entry costs as much as a put."""

    def __init__(self, server: metrics.Server) -> None:
        self._applied = server.apply_duration_seconds
        self._requests = server.request_duration_seconds
        self.counts = dict.fromkeys(NAMES, 0)
        """Entries applied, by operation; `CommittedEntries` counts them."""
        self._counted = dict(self.counts)

    def batch(self, entries: int, took_ns: int, waited_ns: int) -> None:
        """Record an applied batch, dividing its duration evenly among its entries.

        `waited_ns` is the time since its first request arrived, or 0 if another member received
        that request.
        """
        counts, counted = self.counts, self._counted
        each_ns = took_ns // entries
        for operation, count in counts.items():
            if count != counted[operation]:
                times, counted[operation] = count - counted[operation], count
                name = NAMES[operation]
                self._applied.labels("v3", name, "true").observe_ns(each_ns, times)
                if waited_ns:
                    served = self._requests.labels(name, "true")
                    served.observe_ns(waited_ns + each_ns * times, times)
