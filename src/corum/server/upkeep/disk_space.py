"""Handles a disk that fills up or regains free space."""

from __future__ import annotations

from corum.backend.backend import BackendFull
from corum.server.cluster.leadership import Leadership
from corum.server.core.alarm_requests import AlarmRequests
from corum.server.core.context import NodeContext
from corum.server.core.tasks import Task


class DiskSpace:
    """Reacts to a full disk.

    A cluster member stops sending Raft messages, so that another can lead. A sole voter raises an
    alarm instead.
    """

    def __init__(self, context: NodeContext, leadership: Leadership, alarms: AlarmRequests) -> None:
        self._state = context.state
        self._leadership = leadership
        self._alarms = alarms
        self._logger = context.ports.logger
        self._log = context.ports.log
        self._fatal = context.ports.fatal
        self.task = Task(self._update_log_flag)

    def tick(self, now_ns: int) -> None:
        """Let the log retry the writes that did not fit."""
        self._log.retry(now_ns)

    def _update_log_flag(self, now_ns: int) -> None:
        self.task.is_ready = True  # any write of the log may find the disk full
        state = self._state
        error = self._log.full
        if (error is not None) != state.log_full:
            state.log_full = error is not None
            if error is not None:
                text = "no free space for the log: refusing writes"
                self._logger("error", text, error=error)
            else:
                self._logger("info", "the log has free space again")
            self._leadership.disk_changed()

    def commit_ended(self, error: BaseException | None) -> None:
        if error is not None:
            self._commit_failed(error)
        elif self._state.backend_full:
            self._state.backend_full = False
            self._logger("info", "the backend has free space again")
            self._leadership.disk_changed()

    def _commit_failed(self, error: BaseException) -> None:
        """Handle a failed backend commit. Any error other than a full disk is fatal."""
        if not isinstance(error, BackendFull):
            self._fatal("failed to commit to the backend", error)
            return
        self._logger("error", "failed to commit to the backend", error=str(error))
        if not self._state.votes_alone:
            # Raise no alarm: it would also stop writes on members whose disks have free space.
            self._state.backend_full = True
            self._leadership.disk_changed()
        else:
            self._alarms.raise_no_space()
