"""The agent's metrics, and the HTTP port that serves them."""

from __future__ import annotations

import time

from corum.apps.http_server import Reply, Request
from corum.telemetry.prometheus import Registry


class Metrics:
    def __init__(self) -> None:
        self._registry = registry = Registry()
        self._started_s = time.time()
        self.complete_at_s = 0.0
        """The time up to which all changes of the cluster are known to be saved."""
        age = registry.gauge(
            "corum_backup_age_seconds", "Age of the newest state of the cluster that is saved."
        )
        age.source = lambda: time.time() - (self.complete_at_s or self._started_s)
        self.revision = registry.gauge("corum_backup_revision", "Newest saved revision.")
        self.snapshot_time = registry.gauge(
            "corum_backup_snapshot_timestamp_seconds", "Time of the newest full snapshot."
        )
        self.standby = registry.gauge(
            "corum_backup_standby", "1 while another agent writes to the store."
        )
        self.errors = registry.counter(
            "corum_backup_errors_total", "Failures of the cluster or the store."
        )
        self.gaps = registry.counter(
            "corum_backup_gaps_total", "Timelines begun because the history did not continue."
        )

    async def answer(self, request: Request) -> Reply:
        if request.path == "/metrics":
            return Reply(self._registry.text().encode(), "text/plain; version=0.0.4")
        if request.path == "/health":
            return Reply(b"ok\n")
        return Reply(b"not found: try /metrics or /health\n", status=404)
