"""Measures the store by prefix in a worker, one query at a time."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from itertools import chain
from typing import Final, TypeAlias

from corum import errors
from corum.backend import schema
from corum.backend.backend import Backend, Row, View
from corum.common.values import JsonObject
from corum.mvcc.usage import Query, measure
from corum.server.core.ports import Jobs
from corum.server.core.state import NodeState

WAITING_MAX: Final = 8

Done: TypeAlias = Callable[[object], None]
"""Receives the report or an exception."""


class UsageService:
    def __init__(self, state: NodeState, backend: Backend, jobs: Jobs) -> None:
        self._state = state
        self._backend = backend
        self._jobs = jobs
        self._read_bytes = 0
        self._waiting: dict[Query, list[Done]] = {}
        """Callbacks by query, so that equal queries share a result.

        The first query is the running one.
        """

    def measure(self, query: Query, done: Done) -> None:
        """Queue a query, and call `done` with its result. Raises TOO_MANY_REQUESTS."""
        if sum(map(len, self._waiting.values())) >= WAITING_MAX:
            raise errors.TOO_MANY_REQUESTS()
        is_idle = not self._waiting
        self._waiting.setdefault(query, []).append(done)
        if is_idle:
            self._start()

    def progress(self) -> JsonObject:
        """Estimate the progress of the running query, which reads the store twice."""
        return {"done_bytes": self._read_bytes, "total_bytes": 2 * self._backend.size_in_use}

    def _start(self) -> None:
        self._read_bytes = 0
        query = next(iter(self._waiting))
        try:
            view = self._backend.view()
        except errors.EtcdError as error:
            self._finished(error)
        else:
            self._jobs.start(lambda: self._run(view, query), self._finished)

    def _run(self, view: View, query: Query) -> JsonObject:
        def scan() -> Iterator[Sequence[Row]]:
            for rows in view.bucket(schema.KEY).scan():
                if self._state.stopping:
                    raise errors.STOPPED()
                self._read_bytes += sum(map(len, chain.from_iterable(rows)))
                yield rows

        with closing(view):
            return measure(scan, query)

    def _finished(self, result: object) -> None:
        for done in self._waiting.pop(next(iter(self._waiting))):
            done(result)
        if self._waiting:
            self._start()
