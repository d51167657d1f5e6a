"""Decides which watchers catch up next. Clients take turns, one step each."""

from __future__ import annotations

from collections import OrderedDict
from itertools import islice
from typing import TypeAlias

from corum.mvcc.watch_streams import UNSYNCED, RevisionQueue, Watcher

Lane: TypeAlias = tuple[object, bool]
"""(client, was_synced): watchers that fell behind queue apart from those starting in the past."""


class CatchUpTurns:
    """The UNSYNCED watchers, in one queue for each lane.

    While a client has `blocked_max` blocked streams, its watchers that start in the past are
    paused, because each further stream would fill another send buffer.
    """

    def __init__(self, blocked_max: int) -> None:
        self._blocked_max = blocked_max
        self._queues: dict[Lane, RevisionQueue] = {}
        self._order: OrderedDict[Lane, RevisionQueue] = OrderedDict()  # without paused lanes
        self._blocked: dict[object, int] = {}

    @property
    def has_work(self) -> bool:
        return len(self._order) > 0

    def push(self, watcher: Watcher) -> None:
        lane = _lane_of(watcher)
        queue = self._queues.get(lane)
        if queue is None:
            queue = self._queues[lane] = RevisionQueue(UNSYNCED)
            self._schedule(lane)
        queue.push(watcher)

    def pop(self, watcher: Watcher) -> None:
        """Remove a watcher that is the first of its queue."""
        lane = _lane_of(watcher)
        self._queues[lane].pop()
        self._drop_if_empty(lane)

    def forget(self, watcher: Watcher) -> None:
        """Remove a queued watcher whose state has already been changed."""
        lane = _lane_of(watcher)
        self._queues[lane].forget()
        self._drop_if_empty(lane)

    def next_turn(self, limit: int) -> list[RevisionQueue]:
        """Return up to `limit` queues.

        The first is served next, and the others may use the changes that are read for it.
        """
        queues = list(islice(self._order.values(), limit))
        if queues:
            self._order.move_to_end(next(iter(self._order)))
        return queues

    def count_blocked(self, client: object, change: int) -> None:
        count = self._blocked.pop(client, 0) + change
        if count:
            self._blocked[client] = count
        if (client, False) in self._queues:
            self._schedule((client, False))

    def _schedule(self, lane: Lane) -> None:
        client, was_synced = lane
        if was_synced or self._blocked.get(client, 0) < self._blocked_max:
            self._order[lane] = self._queues[lane]
        else:
            self._order.pop(lane, None)

    def _drop_if_empty(self, lane: Lane) -> None:
        if not len(self._queues[lane]):
            del self._queues[lane]
            self._order.pop(lane, None)


def _lane_of(watcher: Watcher) -> Lane:
    return watcher.stream.client, watcher.was_synced
