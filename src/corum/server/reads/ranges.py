"""Serves reads from the store, and shares the time for them fairly among clients.

    small    up to `SMALL_KEYS` and `SMALL_BYTES`: at once, whatever else is going on
    medium   up to `Thresholds.inline_keys_max`: on the loop, for `SLICE_NS` at a time; of a `Page`
             the loop only finds the rows, and a worker copies them without the GIL
    large    by a worker, on a view

A read is classified by trying it with a budget. Medium and large reads each have a `FairQueue`. A
queued read sees the store and the permissions as they are when it starts to run.

A client may leave range streams unread, so they queue apart from its other reads. While it has one,
further ones are read in parts, and hold one chunk each instead of the whole range.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from threading import Lock
from typing import Any, Final

from corum import errors
from corum.backend import BackendCorrupt, schema
from corum.common.values import NS_PER_MS, NS_PER_S
from corum.mvcc.counts import OverBudget
from corum.mvcc.reads import BUDGET_KEY_BYTES
from corum.mvcc.store import Page
from corum.mvcc.txn import read, read_inputs
from corum.pb.codec.requests import Plan, Put, range_of, range_options, ranges_of
from corum.pb.codec.responses import get_response, range_frame, range_response, range_tail, txn_body
from corum.server.auth.authenticator import Auth
from corum.server.core.callers import PEER, Meta
from corum.server.core.context import NodeContext
from corum.server.core.linearizable import Reads
from corum.server.core.outbox import Converter, Message, size_of, whole
from corum.server.core.stores import Stores
from corum.server.reads.fair_queue import FairQueue, Ticket
from corum.server.reads.large_answers import (
    CHUNK_BYTES,
    big_body,
    big_stream,
    big_txn_body,
    range_chunks,
    with_pauses,
)
from corum.server.reads.range_stream import RangeInParts, RangeStream

SMALL_KEYS: Final = 16
SMALL_BYTES: Final = SMALL_KEYS * BUDGET_KEY_BYTES
SLICE_NS: Final = 5 * NS_PER_MS
"""Time budget per turn. It applies separately to new reads and to each queue."""
JOBS_MAX: Final = 2
"""Limit on concurrent large reads. More would wait in the workers' queue, which is not fair."""
COPIES_MAX: Final = 16
"""Limit on the pages that workers are copying. The loop copies further ones itself."""

KEY: Final = 0
RANGE: Final = 1
STREAM: Final = 2
TXN: Final = 3
PARTS: Final = 4  # a stream that is read in parts
NEXT_PART: Final = 5


class Ranges:
    """Serves reads whose read index has been applied, and serializable ones."""

    def __init__(self, context: NodeContext, stores: Stores, auth: Auth, reads: Reads) -> None:
        self._stores = stores
        self._store = stores.kv
        self._context = context
        self._state = context.state
        self._auth = auth
        self._reads = reads
        self._headers = stores.headers
        self._out = context.out
        self._transport = context.ports.transport
        self._jobs = context.ports.jobs
        self._limits = limits = stores.kv.thresholds
        self.medium = FairQueue(limits.client_answers_bytes, limits.waiting_reads_max)
        self.large = FairQueue(limits.client_answers_bytes, limits.waiting_reads_max)
        self.wants_turn = False
        """Whether a time slice ran out, so that queued reads need another turn."""
        self._spent_ns = 0
        self._running = 0
        self._copying = 0
        self._reading = Lock()
        self._whole_streams: dict[object, Ticket] = {}  # the first of each client
        self._parts_due: dict[RangeInParts, None] = {}
        self.ranges_total = 0
        self._apart_total = 0  # ranges that `timed` leaves out: queued and failed ones
        self._clock = context.ports.clock_ns
        self._metrics = metrics = context.ports.metrics.server
        self._durations = metrics.range_duration_seconds.labels("true")
        self._requests = metrics.request_duration_seconds.labels("Range", "true")

    def timed(self, serve: Callable[[Any], None], reads: object) -> None:
        """Serve a batch of reads, and record the average duration of those answered at once."""
        before = self.ranges_total - self._apart_total
        start_ns = self._clock()
        serve(reads)
        count = self.ranges_total - self._apart_total - before
        if count > 0:
            took_ns = (self._clock() - start_ns) // count
            self._durations.observe_ns(took_ns, count)
            self._requests.observe_ns(took_ns, count)

    def _measured(self, kind: int, start_ns: int, *, has_failed: bool = False) -> None:
        """Record the duration of one read."""
        took_ns, success = self._clock() - start_ns, "false" if has_failed else "true"
        name = "ReadonlyTxn" if kind == TXN else "Range"
        self._metrics.request_duration_seconds.labels(name, success).observe_ns(took_ns, 1)
        if kind != TXN:
            self._metrics.range_duration_seconds.labels(success).observe_ns(took_ns, 1)

    # ---- new reads

    def serve_key(self, call: int, key: bytes, meta: Meta) -> None:
        """Answer a single-key RangeRequest without options, the most common read."""
        self.ranges_total += 1
        try:
            kv = self._store.get(key)
        except BackendCorrupt as error:
            self._out.error(call, error)
            return
        if kv is None or len(kv) <= SMALL_BYTES:
            self._out.answers.append((call, self._key_body(kv)))
        else:
            self._enqueue(self._ticket(KEY, call, key, meta), self.medium)

    def serve(self, call: int, request: Any, meta: Meta) -> None:
        """Answer a RangeRequest."""
        self.ranges_total += 1
        self._arrive(RANGE, call, request, meta)

    def stream(self, call: int, request: Any, meta: Meta) -> None:
        """Answer a RangeRequest in chunks (RangeStream, 3.7)."""
        self.ranges_total += 1
        self._arrive(STREAM, call, request, meta)

    def read_txn(self, call: int, plan: Any, meta: Meta) -> None:
        """Answer a transaction without writes."""
        self._arrive(TXN, call, plan, meta)

    def read_inputs(self, request: Put | Plan) -> None:
        """Raise EtcdError for a write that damage keeps this member from applying.

        Once in the log, that write would stop the member at each start. Only a member that is known
        to be damaged, or has no other to repair it, pays for the check.
        """
        if self._store.backend.damage is not None or self._state.votes_alone:
            try:
                read_inputs(self._store.reads, request)
            except BackendCorrupt:
                raise errors.EtcdError(self._out.damage_code, errors.DAMAGED_TEXT) from None

    def _arrive(self, kind: int, call: int, request: Any, meta: Meta) -> None:
        start_ns = self._clock()
        client = _client(kind, meta)
        in_parts = kind == STREAM and client in self._whole_streams and _has_parts(request)
        is_idle = self._spent_ns < SLICE_NS and not self._running
        has_turn = is_idle and not in_parts and self.medium.is_open(client)
        budget = self._limits.inline_keys_max
        try:
            answer = self._try(kind, call, request, budget if has_turn else min(budget, SMALL_KEYS))
        except (errors.EtcdError, BackendCorrupt) as error:
            self._out.error(call, error)
            self._apart_total += int(kind != TXN)
            self._measured(kind, start_ns, has_failed=True)
            return
        if answer is not None and not isinstance(answer, Page) and size_of(answer) <= SMALL_BYTES:
            self._send(kind, call, answer)
        elif has_turn:
            self._tried(self._ticket(kind, call, request, meta), answer, self.medium)
        else:
            answer = None
            ticket = self._ticket(PARTS if in_parts else kind, call, request, meta)
            self._enqueue(ticket, self.medium)
        if kind == TXN and answer is not None:
            self._measured(kind, start_ns)
        self._spent_ns += self._clock() - start_ns

    def _try(
        self, kind: int, call: int, request: Any, budget: int, *, may_defer: bool = True
    ) -> Message | Page | None:
        """Return the answer, or None if it needs more than `budget` keys. Raises EtcdError."""
        store = self._store
        if kind == KEY:
            return self._key_body(store.get(request))
        header = self._headers.at(store.revision)
        try:
            if kind == TXN:
                return header + txn_body(read(store.reads, request, budget=budget))
            key, end, options = request.key, request.range_end, range_options(request)
            is_unary_grpc = kind == RANGE and call not in self._out.converters
            if may_defer and is_unary_grpc and self._copying < COPIES_MAX:
                result = store.try_page(key, end, options, budget)
            else:
                result = store.try_range(key, end, options, budget)
        except OverBudget:
            return None
        if isinstance(result, Page):
            return result
        if kind == STREAM:
            return range_chunks([result.kvs], header, partial(range_tail, result))
        return range_response(header, result)

    def _key_body(self, kv: bytes | None) -> bytes:
        return get_response(self._headers.at(self._store.revision), kv)

    def _tried(self, ticket: Ticket, answer: Message | Page | None, queue: FairQueue) -> None:
        """Send the answer if the loop could build it.

        Otherwise queue the read as large, or start its worker if it came from that queue.
        """
        if isinstance(answer, Page):
            self._start_copy(ticket, answer)
        elif answer is not None:
            answer, size_bytes = _converted(answer, self._out.converters.get(ticket.call))
            queue.hold(ticket, size_bytes)
            self._send(ticket.kind, ticket.call, answer)
        elif queue is self.medium:
            self._enqueue(ticket, self.large)
        else:
            self._start_job(ticket)

    def _send(self, kind: int, call: int, answer: Message) -> None:
        if kind == STREAM:
            assert isinstance(answer, list)
            stream = RangeStream(self._context, call, answer)
            self._context.streams.owners[call] = stream
            stream.writable()
        else:
            self._out.answers.append((call, answer))

    # ---- waiting reads

    def _ticket(self, kind: int, call: int, request: Any, meta: Meta) -> Ticket:
        ticket = Ticket(kind, call, request, meta, _client(kind, meta))
        if kind == STREAM:
            self._whole_streams.setdefault(ticket.client, ticket)
        self._transport.track(call, (self._ended, ticket))
        return ticket

    def _ended(self, ticket: Ticket) -> None:
        """Release the ticket of an answered or cancelled call.

        A running worker stops at its next piece.
        """
        ticket.has_ended = True
        if ticket.kind in (STREAM, PARTS):
            self._context.streams.owners.pop(ticket.call, None)
            if self._whole_streams.get(ticket.client) is ticket:
                del self._whole_streams[ticket.client]
        if ticket.queue is not None and not ticket.is_running:
            ticket.queue.remove(ticket)

    def _enqueue(self, ticket: Ticket, queue: FairQueue) -> None:
        if ticket.kind != TXN:
            self._apart_total += 1
        try:
            cost_bytes = self._estimate(ticket) if queue is self.large else 1
            queue.add(ticket, cost_bytes, in_order=ticket.kind in (STREAM, PARTS))
        except (errors.EtcdError, BackendCorrupt) as error:
            self._out.error(ticket.call, error)

    def _estimate(self, ticket: Ticket) -> int:
        """Estimate a read's cost in bytes.

        For a transaction, extrapolate from its first four ranges.
        """
        request, reads = ticket.request, self._store.reads
        ranges = ranges_of(request) if ticket.kind == TXN else [range_of(request)]
        costs = [reads.estimate(one.key, one.range_end, one.options) for one in ranges[:4]]
        return SMALL_BYTES + sum(costs) * len(ranges) // max(1, len(costs))

    def step(self) -> None:
        """Serve confirmed reads, then queued ones whose turn has come. Called once per turn."""
        confirmed = self._reads.ready(self._state.applied_index)
        if confirmed:
            self.timed(self._auth.authorizer.serve, confirmed)
        self._spent_ns, self.wants_turn = 0, False
        for stream in self._parts_due:
            call, meta = stream.ticket.call, stream.ticket.meta
            self.medium.add(Ticket(NEXT_PART, call, stream, meta, _client(NEXT_PART, meta)), 1)
        self._parts_due.clear()
        if self.medium.waiting and self.medium.peek() is not None:
            # Pause the workers meanwhile. LMDB releases the GIL for each row, and the loop would
            # have to wait for a busy worker to return it every time.
            pauses_workers = self._reading.acquire(timeout=SLICE_NS / NS_PER_S)
            self._serve_slice(self.medium)
            if pauses_workers:
                self._reading.release()
        if self.large.waiting:
            self._serve_slice(self.large)
        self.wants_turn |= bool(self._parts_due)

    def _serve_slice(self, queue: FairQueue) -> None:
        until_ns = self._clock() + SLICE_NS
        while queue is self.medium or self._running < JOBS_MAX:
            ticket = queue.take()
            if ticket is None:
                return
            if ticket.kind == NEXT_PART:  # etcd also sends the rest after a loss of permission
                ticket.request.send_next()
            else:
                start = partial(self._start, ticket, queue)
                self._auth.authorizer.serve([(start, ticket.call, ticket.request, ticket.meta)])
            if self._clock() >= until_ns:
                self.wants_turn = True
                return

    def _start(self, ticket: Ticket, queue: FairQueue, call: int, request: Any, _: Meta) -> None:
        start_ns = self._clock()
        if ticket.kind == PARTS:
            queue.hold(ticket, CHUNK_BYTES)
            stream = RangeInParts(self._context, self._stores, ticket, self._parts_due)
            self._context.streams.owners[call] = stream
            stream.send_next()
            self._measured(PARTS, start_ns)
            return
        try:
            # Retry a large read on the loop: a page is cheap once a worker has counted its range.
            budget = self._limits.inline_keys_max
            answer = self._try(ticket.kind, call, request, budget, may_defer=queue is self.medium)
            self._tried(ticket, answer, queue)
        except (errors.EtcdError, BackendCorrupt) as error:
            self._out.error(call, error)
            self._measured(ticket.kind, start_ns, has_failed=True)
            return
        if answer is not None and not isinstance(answer, Page):
            self._measured(ticket.kind, start_ns)

    def tick(self, now_ns: int) -> None:
        self.medium.tick(now_ns)
        self.large.tick(now_ns)

    # ---- workers

    def _start_copy(self, ticket: Ticket, page: Page) -> None:
        frame = range_frame(self._headers.at(page.result.revision), page.result)
        bytes_max = self._limits.inline_keys_max * BUDGET_KEY_BYTES
        gather = self._store.backend.gather(schema.KEY, page.stored, frame, bytes_max)
        self._apart_total += 1
        self._copying += 1
        self.medium.hold(ticket, page.estimated_bytes)
        self._jobs.start_copy(gather, partial(self._copied, ticket, self._clock()))

    def _copied(self, ticket: Ticket, start_ns: int, answer: Any) -> None:
        """Send a worker's page. If it was far larger than its estimate, queue the read as large."""
        self._copying -= 1
        has_failed = isinstance(answer, BaseException)
        if answer is not None:
            self._measured(RANGE, start_ns, has_failed=has_failed)
        if ticket.has_ended:
            return
        self.medium.remove(ticket)
        if has_failed:
            self._out.error(ticket.call, answer)
        else:
            self._tried(ticket, answer, self.medium)

    def _start_job(self, ticket: Ticket) -> None:
        build, finish = self._job(ticket)
        converter = self._out.converters.get(ticket.call)
        start_ns = self._clock()

        def run() -> object:
            pieces = build()
            if converter is None or ticket.kind == TXN:
                return _converted(pieces, converter)
            size_bytes = converter.prepare(with_pauses(pieces, self._reading))
            return whole(pieces), size_bytes

        def done(result: Any) -> None:
            self._measured(ticket.kind, start_ns, has_failed=isinstance(result, BaseException))
            self._running -= 1
            self.large.remove(ticket)
            finish()
            if ticket.has_ended:
                return
            if isinstance(result, BaseException):
                self._out.error(ticket.call, result)
            else:
                answer, size_bytes = result
                self.large.hold(ticket, size_bytes)
                self._send(ticket.kind, ticket.call, answer)

        self._running += 1
        self.large.hold(ticket, ticket.cost_bytes, is_running=True)
        self._jobs.start(run, done)

    def _job(self, ticket: Ticket) -> tuple[Callable[[], list[bytes]], Callable[[], object]]:
        """Open a view. Returns the worker's function, and one for the loop to call after it."""
        store, request = self._store, ticket.request
        header = self._headers.at(store.revision)
        if ticket.kind == TXN:
            view, reads = store.lend()
            finish = partial(store.buckets.counts.merge_worker_copy, reads.counts, failed=False)
            return partial(big_txn_body, view, reads, header, ticket), finish
        job = store.range_job(request.key, request.range_end, range_options(request))
        build = big_stream if ticket.kind == STREAM else big_body
        return partial(build, job, header, self._reading, ticket), partial(store.finish, job)


def _client(kind: int, meta: Meta) -> object:
    """Return the account of a read in the queues. `meta[PEER]` is one object per connection."""
    return (meta[PEER], kind) if kind in (STREAM, PARTS, NEXT_PART) else meta[PEER]


def _has_parts(request: Any) -> bool:
    """Whether a range can be read in parts. With a limit, a worker may have to count the rest."""
    options = range_options(request)
    return options.plain and options.limit <= 0 and not options.count_only


def _converted(answer: Message, converter: Converter | None) -> tuple[Message, int]:
    """Return the answer with its size on the wire. JSON is encoded here, within the read's turn."""
    if converter is None:
        return answer, size_of(answer)
    message = whole(answer)
    return message, converter.prepare([message])
