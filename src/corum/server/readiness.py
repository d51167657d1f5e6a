"""Holds calls until a newly started member has caught up with its cluster.

Until then its store may be empty, and it may not know that authentication is on. The member
publishes its attributes at each start. Once that entry is applied, so is everything committed
before the start.

At most `WAITING_MAX` calls and `WAITING_BYTES_MAX` bytes are held, each for up to the request
timeout.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from corum import errors
from corum.common.values import MIB, NS_PER_S
from corum.membership.members import Members
from corum.server.callers import Again, Postponed
from corum.server.state import NodeState

WAITING_MAX: Final = 10_000
WAITING_BYTES_MAX: Final = 64 * MIB
STALLED_NS: Final = NS_PER_S
"""How long a member may take to find its leader after a start."""


class NotReady(Postponed):
    """The member has not caught up. For `is_local`, see `Policy`."""

    def __init__(self, is_local: bool) -> None:
        super().__init__(errors.TIMEOUT.code, errors.TIMEOUT.text)
        self.is_local = is_local


class Readiness:
    """Decides whether the member serves clients, and queues their calls until it does."""

    def __init__(self, state: NodeState, members: Members, timeout_ns: int) -> None:
        self._state = state
        self._members = members
        self._timeout_ns = timeout_ns
        self._started_ns: int | None = None
        self._queues: dict[bool, deque[tuple[int, int, Again]]] = {False: deque(), True: deque()}
        """Held calls as (deadline, size, callback), in one queue for each value of `is_local`."""
        self._waiting_bytes = 0
        self.waiting = 0

    def is_ready(self, is_local: bool) -> bool:
        """Whether the member can serve a method now.

        After publishing its attributes, it serves all methods. If it stalls before that, it serves
        only local methods, unless it is the only voter and so cannot have missed any writes.
        """
        state = self._state
        if state.published:
            return True
        return self._is_stalled() and (
            is_local or state.conf_state.voters == (self._members.local,)
        )

    def _is_stalled(self) -> bool:
        """Whether the member has applied its own log, but lacks a leader or disk space to go on."""
        state = self._state
        if self._started_ns is None or state.now_ns < self._started_ns + STALLED_NS:
            return False
        if state.replaying or self._members.me is None:
            return False
        return not state.leader or state.log_full or state.backend_full

    def wait(self, is_local: bool, size_bytes: int, again: Again) -> None:
        if self.waiting >= WAITING_MAX or self._waiting_bytes + size_bytes > WAITING_BYTES_MAX:
            again(errors.TIMEOUT())
            return
        self.waiting += 1
        self._waiting_bytes += size_bytes
        self._queues[is_local].append((self._state.now_ns + self._timeout_ns, size_bytes, again))

    def resume(self, now_ns: int) -> None:
        """Retry the calls that can be served, and refuse overdue ones.

        The error has the code Unavailable, because any other makes etcd's clients abandon a watch.
        """
        if self._started_ns is None:
            self._started_ns = now_ns
        for is_local, queue in self._queues.items():
            is_ready = self.is_ready(is_local)
            while queue and (is_ready or queue[0][0] <= now_ns):
                _, size_bytes, again = queue.popleft()
                self.waiting -= 1
                self._waiting_bytes -= size_bytes
                again(None if is_ready else errors.TIMEOUT())

    def stop(self) -> None:
        self.waiting = self._waiting_bytes = 0
        for queue in self._queues.values():
            while queue:
                queue.popleft()[2](errors.STOPPED())
