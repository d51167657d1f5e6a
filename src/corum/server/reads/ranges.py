"""Serving reads from the store: small ones at once, big ones by a worker on a view."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from threading import Lock
from typing import Any, Final, TypeAlias

from corum import errors
from corum.mvcc.counts import OverBudget
from corum.mvcc.reads import RangeResult
from corum.mvcc.store import RangeJob, Store
from corum.mvcc.txn import range_options, read
from corum.pb.varints import varint
from corum.server.headers import Headers
from corum.server.outbox import Outbox
from corum.server.ports import Clock, Jobs
from corum.server.reads.large_answers import big_body, big_stream, big_txn_body, range_chunks
from corum.server.writes.apply import range_body, range_tail, txn_body
from corum.telemetry.metrics import Server

JOBS_MAX: Final = 32
"""Big ranges that workers have or that wait for one, each with its view; others wait without."""

ForCall: TypeAlias = Callable[[int, Any], None]
"""Does something for a call, with its request or with its result."""


class Ranges:
    """Answers confirmed reads, through `serve`, `stream` and `read_txn`."""

    def __init__(
        self,
        store: Store,
        headers: Headers,
        out: Outbox,
        clock: Clock,
        jobs: Jobs,
        metrics: Server,
    ) -> None:
        self._store = store
        self._headers = headers
        self._out = out
        self._jobs = jobs
        self._later: dict[int, tuple[ForCall, Any]] = {}
        """Calls that wait for a free worker or for a worker's count. The limit on calls bounds
        them."""
        self._jobs_out = 0
        self._reading = Lock()
        self.ranges_total = 0
        self._clock = clock.clock_ns
        self._in_workers = 0
        self._durations = metrics.range_duration_seconds.labels("true")
        self._requests = metrics.request_duration_seconds.labels("Range", "true")

    def timed(self, serve: Callable[[Any], None], reads: object) -> None:
        """Serve a batch of reads: its time is shared evenly by its ranges, but for the big ones,
        which workers measure."""
        before = self.ranges_total - self._in_workers
        start_ns = self._clock()
        serve(reads)
        count = self.ranges_total - self._in_workers - before
        if count > 0:
            self._measured((self._clock() - start_ns) // count, count)

    def _measured(self, took_ns: int, times: int) -> None:
        """Record `times` ranges that took `took_ns` each."""
        self._durations.observe_ns(took_ns, times)
        self._requests.observe_ns(took_ns, times)

    def _work(
        self, call: int, run: Callable[[], object], send: ForCall, finish: Callable[[], object]
    ) -> None:
        """Let a worker `run` a large read, then `send` its result and call `finish`."""
        self._in_workers += 1
        self._jobs_out += 1
        start_ns = self._clock()

        def ended(result: object) -> None:
            self._measured(self._clock() - start_ns, 1)
            send(call, result)
            finish()
            self._jobs_out -= 1
            self._wake()

        self._jobs.start(run, ended)

    def serve_key(self, call: int, key: bytes) -> None:
        """Answer a RangeRequest for one key and nothing else, the commonest read."""
        store = self._store
        self.ranges_total += 1
        kv = store.get(key)
        body = b"" if kv is None else b"\x12" + varint(len(kv)) + kv + b"\x20\x01"
        self._out.replies.append((call, self._headers.at(store.revision) + body))

    def serve(self, call: int, request: Any) -> None:
        """Answer a RangeRequest."""
        self.ranges_total += 1
        self._serve(call, request)

    def _serve(self, call: int, request: Any) -> None:
        plan = self._planned(call, request, self._serve)
        if isinstance(plan, RangeResult):
            header = self._headers.at(plan.revision)
            self._out.replies.append((call, range_body(plan, header)))
        elif plan is not None:
            header = self._headers.at(self._store.revision)
            finish = partial(self._store.finish, plan)
            self._work(
                call, lambda: big_body(plan, header, self._reading), self._out.answer, finish
            )

    def stream(self, call: int, request: Any) -> None:
        """Answer a RangeRequest in chunks (RangeStream, 3.7)."""
        self.ranges_total += 1
        self._stream(call, request)

    def _stream(self, call: int, request: Any) -> None:
        plan = self._planned(call, request, self._stream)
        if isinstance(plan, RangeResult):
            header = self._headers.at(plan.revision)
            self._send_chunks(call, range_chunks([plan.kvs], header, lambda: range_tail(plan)))
        elif plan is not None:
            header = self._headers.at(self._store.revision)
            run = partial(big_stream, plan, header, self._reading)
            self._work(call, run, self._send_chunks, partial(self._store.finish, plan))

    def _send_chunks(self, call: int, chunks: Any) -> None:
        if isinstance(chunks, BaseException):
            self._out.error(call, chunks)
            return
        self._out.messages += [(call, chunk) for chunk in chunks]
        self._out.finish(call)

    def read_txn(self, call: int, request: Any) -> None:
        """Answer a transaction without writes."""
        store, counts = self._store, self._store.buckets.counts
        header = self._headers.at(store.revision)
        try:
            result = read(store.reads, request, budget=store.thresholds.inline_keys_max)
        except errors.EtcdError as error:
            self._out.error(call, error)
            return
        except OverBudget:
            if self._crowded:
                self._later[call] = self.read_txn, request
                return
        else:
            self._out.answer(call, header + txn_body(result))
            return
        try:
            view, reads = store.lend()
        except errors.EtcdError as error:
            self._out.error(call, error)
            return

        def run() -> list[bytes]:
            try:
                return big_txn_body(read(reads, request), header)
            finally:
                view.close()

        finish = partial(counts.take_back, reads.counts, failed=False)
        self._work(call, run, self._out.answer, finish)

    def now(self, request: Any) -> RangeResult:
        """The result at once, for a range that is known to be small."""
        return self._store.range(request.key, request.range_end, range_options(request))

    def _wake(self) -> None:
        """Plan the waiting calls again."""
        for call in tuple(self._later):
            if self._jobs_out >= JOBS_MAX:
                return
            answer, request = self._later.pop(call)
            answer(call, request)

    def cancel(self, call: int) -> None:
        """Forget a cancelled call. A worker that has started on it still finishes."""
        self._later.pop(call, None)

    @property
    def _crowded(self) -> bool:
        """Whether a job must wait."""
        return self._jobs_out >= JOBS_MAX

    def _planned(self, call: int, request: Any, again: ForCall) -> RangeResult | RangeJob | None:
        """How to serve `request`; None when the call was refused, or has to wait: `again` is then
        called with it later."""
        try:
            plan = self._store.plan_range(
                request.key, request.range_end, range_options(request), crowded=self._crowded
            )
        except errors.EtcdError as error:
            self._out.error(call, error)
            return None
        if plan is None:
            self._later[call] = again, request
        return plan
