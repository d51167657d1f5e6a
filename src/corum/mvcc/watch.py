"""Watch: matches changes to watchers and encodes their responses (rpc.md §5).

A *stream* is one Watch call, named by the transport's opaque call id; it holds *watchers*, each
with an id of its own. A watcher is in exactly one state:

    FUTURE ───(the store gets to its start revision)──▶ SYNCED ◀──(newest revision sent)──┐
                                                          │                               │
              (stream blocked, or the notify is too big)  ▼                               │
    PARKED ◀──(stream blocked)── UNSYNCED ◀───────────────┘                               │
       └──────(unblocked)──────▶ UNSYNCED ──── sync_slice ────────────────────────────────┘
                                     ├──(a long revision is read in parts)──▶ GATHERING, and back
                                     └──(its revision was compacted)──▶ LOST

A watcher that starts far in the past begins as SWEPT (`watch_sweeps`). It becomes SYNCED at the end
of its sweep, or UNSYNCED if it cannot keep up.

A watcher whose history was compacted gets an error and no more events. As in etcd, it keeps its id
until the client cancels it, and its stream gets no progress notifications until then. Synced
watchers get their events from `notify`. All others remember the next revision they need and read it
from the store in slices. Nothing is queued per watcher: a slow stream costs no memory here, because
its watchers fall behind and read from the store later. This module sends nothing and keeps no
clock; every answer is returned as `(stream, encoded WatchResponse)`, to be sent in order.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterable, Sequence
from heapq import heapify, heappop, heappush
from itertools import islice
from typing import Final, Protocol

from corum import errors
from corum.backend import BackendCorrupt
from corum.backend.thresholds import DEFAULT, Thresholds
from corum.common.values import KIB, MIB
from corum.mvcc import watch_wire as wire
from corum.mvcc.changes import LongRevision
from corum.mvcc.revision import Change
from corum.mvcc.watch_long_revision import RevisionInParts
from corum.mvcc.watch_ranges import RangeIndex
from corum.mvcc.watch_streams import (
    FUTURE,
    GATHERING,
    GONE,
    LOST,
    PARKED,
    SWEPT,
    SYNCED,
    UNSYNCED,
    Group,
    RevisionQueue,
    Stream,
    Watcher,
)
from corum.mvcc.watch_sweeps import Sweep, Sweeps
from corum.mvcc.watch_turns import CatchUpTurns
from corum.pb.codec import watches

Output = list[tuple[int, bytes]]
"""Encoded WatchResponses in sending order, each with the stream it belongs to."""

DUPLICATE_ID: Final = "mvcc: duplicate watch ID provided on the WatchStream"
EMPTY_RANGE: Final = "mvcc: watcher range is empty"
COMPACTED: Final = "etcdserver: mvcc: required revision has been compacted"
SHARED_BYTES: Final = range(256 * KIB, 8 * MIB)
"""The transport copies shorter responses anyway, and a longer one is not worth keeping."""
UNREAD_STREAMS_MAX: Final = 4
"""A client with more unread streams catches up in short steps."""


class History(Protocol):
    """The parts of the store that the watch hub uses."""

    @property
    def revision(self) -> int:
        """Newest main revision."""
        ...

    @property
    def compacted(self) -> int:
        """Last compacted revision; 0 or less when there was none."""
        ...

    @property
    def retained(self) -> int:
        """The oldest revision that can still be read here; at most `compacted`."""
        ...

    def changes_since(self, revision: int, limit: int, /) -> Sequence[Change]:
        """Return the changes from main revision `revision` on, in (main, sub) order.

        Never ends within a revision. May end early, after about `limit` changes or at a size limit.
        The list is empty only when no changes are left. Raises LongRevision.
        """
        ...

    def changes_of(
        self, revision: int, position: bytes, limit: int, /
    ) -> tuple[Sequence[Change], bytes]:
        """Return the next part of a long revision, and the position after it.

        The position is empty before the first part and after the last.
        """
        ...

    def kv_at(self, key: bytes, revision: int, /) -> bytes | None:
        """Return the encoded KeyValue of `key` at `revision`, or None if absent or compacted."""
        ...


def _nothing() -> None:
    """Do nothing; this is the default `between` callback."""


class WatchHub:
    """All watch streams of one member."""

    def __init__(
        self,
        store: History,
        header: Callable[[int], bytes],
        *,
        fragment_bytes: int = 2 * 1024 * 1024,
        thresholds: Thresholds = DEFAULT,
        between: Callable[[], None] = _nothing,
    ) -> None:
        """`header(revision)` returns the encoded field 1 of a response: tag, length and
        ResponseHeader.

        `fragment_bytes`: maximum request size + 512 KiB; larger responses are split for watchers
        that asked for fragments. `between()` is called during a long `notify`, to send heartbeats.
        """
        self.revision = store.revision
        """The revision up to which synced watchers have been notified."""
        self.events_total = 0
        """Events handed out so far, counted once per watcher."""
        self._store = store
        self._header = header
        self._thresholds = thresholds
        self._between = between
        self._fragment_bytes = fragment_bytes
        self._streams: dict[int, Stream] = {}
        self._index = RangeIndex()  # synced watchers only
        self._unsynced = CatchUpTurns()
        self._sweeps = Sweeps()
        self._has_swept = False  # in the last step; sweeps and UNSYNCED watchers take turns
        self._future = RevisionQueue(FUTURE)
        self._long: RevisionInParts | None = None
        self._unread: dict[object, int] = {}  # the number of each client's blocked streams
        self._last_large = b""  # see `_shared`
        self._bytes_left = 0  # bytes that the current notify may still send
        # streams that get a progress notification in the next step
        self._ready: dict[Stream, None] = {}
        self._timers: list[tuple[int, int]] = []  # (due, stream), stale ones included

    @property
    def idle(self) -> bool:
        """Whether no watcher waits for new changes, so that `notify` may be skipped."""
        return not len(self._index) and not len(self._future)

    @property
    def has_work(self) -> bool:
        """Whether `sync_slice` has work to do and should be called soon."""
        is_behind = self._unsynced.has_work or self._sweeps.has_work or self._long is not None
        return is_behind or bool(self._ready)

    @property
    def stream_count(self) -> int:
        return len(self._streams)

    @property
    def watcher_count(self) -> int:
        return sum(len(stream.watchers) for stream in self._streams.values())

    @property
    def slow_count(self) -> int:
        """Watchers that are behind the store."""
        return sum(stream.behind for stream in self._streams.values())

    # -- streams ------------------------------------------------------------------------------

    def open(
        self, stream: int, now_ns: int, progress_interval_ns: int, client: object = None
    ) -> None:
        """Register a new Watch call. The progress interval must already include its jitter."""
        assert stream not in self._streams, f"stream {stream} opened twice"
        made = self._streams[stream] = Stream(stream, now_ns, progress_interval_ns, client)
        heappush(self._timers, (made.progress_due_ns, stream))
        if len(self._timers) > 2 * len(self._streams) + 64:
            self._timers = [(each.progress_due_ns, each.id) for each in self._streams.values()]
            heapify(self._timers)

    def close(self, stream: int) -> None:
        """Remove a stream whose call has ended, and drop its watchers without a response."""
        self.unblocked(stream)
        closed = self._streams.pop(stream, None)
        if closed is None:
            return
        for watcher in closed.watchers.values():
            self._take_out(watcher)
        self._ready.pop(closed, None)

    def blocked(self, stream: int) -> None:
        """Stop sending events to a stream whose transport queue is over the high-water mark."""
        self._set_blocked(stream, True)

    def unblocked(self, stream: int) -> None:
        """Let a stream's watchers catch up after its transport queue has drained (WRITABLE)."""
        self._set_blocked(stream, False)

    # -- requests -----------------------------------------------------------------------------

    def create(
        self,
        stream: int,
        key: bytes,
        range_end: bytes = b"",
        *,
        start_revision: int = 0,
        watch_id: int = 0,
        progress_notify: bool = False,
        no_put: bool = False,
        no_delete: bool = False,
        prev_kv: bool = False,
        fragment: bool = False,
    ) -> Output:
        """Create a watcher for an authorized request, and return its `created` response."""
        self._follow()
        owner = self._streams[stream]
        key = key or b"\0"
        end = None if not range_end else b"" if range_end == b"\0" else range_end
        if start_revision < 0:
            return self.refuse(stream, COMPACTED)
        if end and key >= end:
            return self.refuse(stream, EMPTY_RANGE)
        if watch_id == 0:
            while owner.next_id in owner.watchers:
                owner.next_id += 1
            watch_id = owner.next_id
            owner.next_id += 1
        elif watch_id in owner.watchers:
            return self.refuse(stream, DUPLICATE_ID)
        bits = (
            no_put * wire.NO_PUT
            | no_delete * wire.NO_DELETE
            | prev_kv * wire.PREV_KV
            | fragment * wire.FRAGMENT
            | progress_notify * wire.PROGRESS
        )
        watcher = Watcher(owner, watch_id, key, end, bits)
        owner.watchers[watch_id] = watcher
        watcher.next = start_revision or self.revision + 1
        distance = self.revision - watcher.next
        if distance >= self._thresholds.sweep_revisions and watcher.next >= self._store.compacted:
            owner.behind += 1
            self._sweeps.add(watcher, distance)
        else:
            self._place(watcher)
        return [(stream, self._response(watcher.id_field, watches.created_body()))]

    def refuse(self, stream: int, reason: str) -> Output:
        """Refuse a watch with a response that is created and canceled, with id -1."""
        self._follow()
        body = watches.created_body(reason)
        return [(stream, self._response(watches.id_field(watches.INVALID_ID), body))]

    def watched(self, stream: int) -> list[tuple[int, bytes, bytes]]:
        """Return (id, key, range end) for each of a stream's watchers, as in their requests."""
        found = self._streams.get(stream)
        watchers = () if found is None else found.watchers.values()
        ends = {None: b"", b"": b"\0"}
        return [(one.id, one.key, ends.get(one.end, one.end or b"")) for one in watchers]

    @property
    def streams(self) -> list[int]:
        """The ids of all open streams."""
        return list(self._streams)

    def cancel(self, stream: int, watch_id: int, reason: str = "") -> Output:
        """Cancel a watcher; the server gives a `reason` if it cancels. Ignores an unknown id."""
        self._follow()
        owner = self._streams[stream]
        watcher = owner.watchers.pop(watch_id, None)
        if watcher is None:
            return []
        self._take_out(watcher)
        out = [(stream, self._response(watcher.id_field, watches.canceled_body(0, reason)))]
        self._answer_progress(owner, out)
        return out

    def progress(self, stream: int) -> Output:
        """Answer a WatchProgressRequest, with id -1, once all the stream's watchers are synced.

        Requests that arrive while watchers are behind share one response. As in etcd, a stream gets
        no response if it has no watchers, or if one is LOST or waits for its start revision: the
        client would resume that watcher too early.
        """
        self._follow()
        owner = self._streams[stream]
        out: Output = []
        if owner.watchers:
            owner.progress_wanted = True
            self._answer_progress(owner, out)
        return out

    # -- store changes and timers ---------------------------------------------------------------

    def notify(self, revision: int, changes: Sequence[Change]) -> Output:
        """Notify synced watchers of `changes`, which advanced the store to `revision`.

        One call for everything that was applied at once is cheapest: watchers get one response.
        """
        out: Output = []
        if changes and changes[0][0] <= self.revision:  # `_follow` already skipped these revisions
            changes = [change for change in changes if change[0] > self.revision]
        if changes and len(self._index):
            assert changes[-1][0] <= revision, f"change {changes[-1][0]} > revision {revision}"
            matched = self._index.match_in_chunks(
                changes, self._thresholds.chunk_keys, self._between
            )
            if matched:
                self._bytes_left = self._thresholds.notify_bytes
                self._notify_groups(matched, self._batch(changes, revision), out)
        self.revision = max(revision, self.revision)
        if len(self._future):
            self._wake_future()
        return out

    def needs_history(self, revision: int) -> bool:
        """Whether a watcher that was synced has yet to read changes up to `revision`."""
        return any(
            watcher.was_synced
            and watcher.state in (UNSYNCED, PARKED, GATHERING)
            and self._store.retained <= watcher.next <= revision
            for stream in self._streams.values()
            if stream.behind
            for watcher in stream.watchers.values()
        )

    def sync_slice(self) -> Output:
        """Run one bounded catch-up step for the next client and any that need the same changes."""
        self._follow()
        out: Output = []
        for stream in self._ready:
            self._answer_progress(stream, out)
        self._ready.clear()
        if self._long is not None:
            self._step_long(self._long, out)
            return out
        self._has_swept = self._sweeps.has_work and not (
            self._has_swept and self._unsynced.has_work
        )
        if self._has_swept:
            self._step_sweep(self._sweeps.next_turn(), out)
            return out
        queues = self._unsynced.next_turn(self._thresholds.slice_watchers_max)
        first: Watcher | None = None
        for queue in queues:
            if (first := self._next_unsynced(queue, out)) is not None:
                break
        if first is None:
            return out
        try:
            changes, high = self._read(first.next)
        except LongRevision as long:
            if long.revision <= self.revision:
                self._begin_long(
                    long.revision, self._choose(queues, first.next, long.revision, 0, out)
                )
            return out
        except BackendCorrupt:
            self._cancel_damaged(first, out)
            return out
        chosen = self._choose(queues, first.next, high, self._thresholds.slice_watchers_max, out)
        self._catch_up(chosen, changes, high, out)
        return out

    def tick(self, now_ns: int) -> Output:
        """Return the progress notifications that are due."""
        self._follow()
        out: Output = []
        timers = self._timers
        while timers and timers[0][0] <= now_ns:
            due, stream_id = heappop(timers)
            stream = self._streams.get(stream_id)
            if stream is None or stream.progress_due_ns != due:
                continue
            stream.progress_due_ns = now_ns + stream.interval_ns
            heappush(timers, (stream.progress_due_ns, stream_id))
            if stream.blocked:
                continue
            for watcher in stream.watchers.values():
                if watcher.bits & wire.PROGRESS:
                    if watcher.quiet and watcher.state == SYNCED:
                        out.append((stream_id, self._response(watcher.id_field, b"")))
                    watcher.quiet = True
        return out

    def restored(self, store: History) -> None:
        """Switch to a store restored from a snapshot. Watchers resume at their next revision."""
        since = self.revision + 1
        self._store = store
        self.revision = max(store.revision, self.revision)
        for stream in self._streams.values():
            for watcher in stream.watchers.values():
                if watcher.state == SYNCED and since <= self.revision:
                    self._fall_behind(watcher, since)
        self._wake_future()

    # -- internals ----------------------------------------------------------------------------

    def _response(self, id_field: bytes, body: bytes) -> bytes:
        return self._header(self.revision) + id_field + body

    def _deliver(
        self, watchers: list[Watcher], head: bytes, bodies: list[wire.Body], out: Output
    ) -> None:
        """Add `bodies` to `out` for each watcher. Watchers with the same id share a response."""
        for number, body in enumerate(bodies):
            if number:
                self._between()
            parts = [head, b"", b"".join(body)] if len(watchers) > 1 else [head, b"", *body]
            made: dict[bytes, bytes] = {}
            for watcher in watchers:
                response = made.get(watcher.id_field)
                if response is None:
                    parts[1] = watcher.id_field
                    response = made[watcher.id_field] = self._shared(b"".join(parts))
                out.append((watcher.stream.id, response))

    def _set_blocked(self, stream_id: int, is_blocked: bool) -> None:
        stream = self._streams.get(stream_id)
        if stream is None or stream.blocked == is_blocked:
            return
        stream.blocked = is_blocked
        count = self._unread.pop(stream.client, 0) + (1 if is_blocked else -1)
        if count:
            self._unread[stream.client] = count
        if not is_blocked:
            for watcher in stream.parked:
                self._unsynced.push(watcher)
            stream.parked.clear()
            if stream.progress_wanted and not stream.behind:
                self._ready[stream] = None

    def _shared(self, response: bytes) -> bytes:
        """Return the previous large response if it is equal, so that streams share one copy."""
        if len(response) not in SHARED_BYTES:
            return response
        if response != self._last_large:
            self._last_large = response
        return self._last_large

    def _follow(self) -> None:
        """Skip to the store's revision if no synced or future watcher could miss an event."""
        if self.idle:
            self.revision = max(self.revision, self._store.revision)

    def _place(self, watcher: Watcher) -> None:
        """Register a watcher as FUTURE, SYNCED or UNSYNCED, according to its next revision."""
        if watcher.next > self.revision + 1:
            self._future.push(watcher)
        elif watcher.next == self.revision + 1:
            watcher.state = SYNCED
            self._index.group(watcher.key, watcher.end).add(watcher)
        else:
            watcher.stream.behind += 1
            self._unsynced.push(watcher)

    def _take_out(self, watcher: Watcher) -> None:
        """Remove a watcher from its group or queue, and mark it as GONE."""
        state = watcher.state
        watcher.state = GONE
        if state == SYNCED:
            self._leave_group(watcher)
        elif state == UNSYNCED:
            watcher.stream.behind -= 1
            self._unsynced.forget(watcher)
        elif state == PARKED:
            watcher.stream.behind -= 1
            del watcher.stream.parked[watcher]
        elif state == GATHERING:
            watcher.stream.behind -= 1
        elif state == SWEPT:
            watcher.stream.behind -= 1
            self._sweeps.remove(watcher)
        elif state == FUTURE:
            self._future.forget()

    def _leave_group(self, watcher: Watcher) -> None:
        group = watcher.group
        assert group is not None
        if group.remove(watcher):
            self._index.discard(group)

    def _fall_behind(self, watcher: Watcher, since: int) -> None:
        """Mark a synced watcher as UNSYNCED, to resume at revision `since`."""
        assert watcher.state == SYNCED
        self._leave_group(watcher)
        watcher.next = since
        watcher.was_synced = True
        watcher.stream.behind += 1
        self._unsynced.push(watcher)

    def _wake_future(self) -> None:
        while (watcher := self._future.first()) and watcher.next <= self.revision + 1:
            self._place(self._future.pop())

    def _answer_progress(self, stream: Stream, out: Output) -> None:
        if stream.progress_wanted and not stream.behind and not stream.blocked:
            stream.progress_wanted = False
            if stream.watchers and all(w.state == SYNCED for w in stream.watchers.values()):
                out.append((stream.id, self._response(watches.id_field(watches.INVALID_ID), b"")))

    # -- notify -------------------------------------------------------------------------------

    def _notify_groups(
        self, matched: dict[Group, list[int]], batch: wire.EventBatch, out: Output
    ) -> None:
        for group, hits in matched.items():
            if self._unread:
                self._shed_blocked(group)
            if group.plain:
                bodies = batch.bodies(hits, 0)
                self._shed_excess(group.plain, bodies)
                self._deliver(group.plain, batch.head, bodies, out)
                self.events_total += len(hits) * len(group.plain)
            if group.special:
                self._notify_special(group.special, hits, batch, out)

    def _notify_special(
        self, watchers: list[Watcher], hits: list[int], batch: wire.EventBatch, out: Output
    ) -> None:
        by_form: dict[int, list[Watcher]] = {}
        for watcher in watchers:
            by_form.setdefault(watcher.bits & wire.FORM, []).append(watcher)
        for form, members in by_form.items():
            try:
                bodies = batch.bodies(hits, form)
            except BackendCorrupt:  # a previous value
                for watcher in members:
                    self._cancel_damaged(watcher, out)
                continue
            if not bodies:
                continue
            self._shed_excess(members, bodies)
            kept = [watcher for watcher in members if watcher.state == SYNCED]
            for watcher in kept:
                watcher.quiet = False
            self._deliver(kept, batch.head, bodies, out)
            self.events_total += len(hits) * len(kept)

    def _shed_blocked(self, group: Group) -> None:
        slow = [each for each in (*group.plain, *(group.special or ())) if each.stream.blocked]
        for watcher in slow:
            self._fall_behind(watcher, self.revision + 1)

    def _shed_excess(self, watchers: list[Watcher], bodies: list[wire.Body]) -> None:
        """Mark the remaining watchers as UNSYNCED once this `notify` has reached its byte limit."""
        size = wire.size_of(bodies) + 1
        fitting = -(-self._bytes_left // size) if self._bytes_left > 0 else 0
        self._bytes_left -= size * min(fitting, len(watchers))
        for watcher in watchers[fitting:]:
            self._fall_behind(watcher, self.revision + 1)

    def _batch(self, changes: Sequence[Change], revision: int) -> wire.EventBatch:
        head = self._header(revision)
        return wire.EventBatch(
            changes, head, self._store.kv_at, self._fragment_bytes, self._thresholds, self._between
        )

    # -- catching up --------------------------------------------------------------------------

    def _read(self, since: int) -> tuple[Sequence[Change], int]:
        """Return the changes of one step, and the revision they end at. Raises LongRevision."""
        changes = self._store.changes_since(since, self._thresholds.slice_changes)
        high = changes[-1][0] if changes else self.revision
        assert high >= since, f"changes since {since} end at {high}"
        if high > self.revision:  # the store is ahead of `notify`, which will deliver the rest
            high = self.revision
            changes = [change for change in changes if change[0] <= high]
        return changes, high

    def _step_sweep(self, sweep: Sweep, out: Output) -> None:
        """Advance a sweep. It ends at the present, a compaction or a long revision."""
        sweep.is_over |= sweep.next < self._store.compacted
        if not sweep.is_over:
            try:
                self._send_swept(sweep, out)
            except (LongRevision, BackendCorrupt):
                sweep.is_over = True
        if sweep.is_over:
            for watcher in list(islice(sweep.watchers, 4 * self._thresholds.slice_watchers_max)):
                self._sweeps.remove(watcher)
                self._advance(watcher, watcher.next - 1, out)

    def _send_swept(self, sweep: Sweep, out: Output) -> None:
        changes, high = self._read(sweep.next)
        limit = self._thresholds.slice_watchers_max + len(changes)
        chosen: list[Watcher] = []
        for watcher in sweep.concerned(changes):
            if len(chosen) < limit and not watcher.stream.blocked:
                chosen.append(watcher)
            else:
                self._defer(watcher)
        self._catch_up(chosen, changes, high, out)
        sweep.next, sweep.is_over = high + 1, high == self.revision

    def _defer(self, watcher: Watcher) -> None:
        """Queue a watcher for a later step, because it gets no events in this one."""
        if watcher.state == SWEPT:
            self._sweeps.remove(watcher)
        self._unsynced.push(watcher)

    def _choose(
        self, queues: list[RevisionQueue], low: int, high: int, limit: int, out: Output
    ) -> list[Watcher]:
        """Dequeue up to `limit` watchers (0: all) whose next revision is in [low, high]."""
        chosen: list[Watcher] = []
        for queue in queues:
            while (watcher := self._next_unsynced(queue, out)) and low <= watcher.next <= high:
                self._unsynced.pop(watcher)
                chosen.append(watcher)
                if len(chosen) == limit:
                    return chosen
        return chosen

    def _next_unsynced(self, queue: RevisionQueue, out: Output) -> Watcher | None:
        """Return the watcher furthest behind. Parks blocked ones and cancels compacted ones."""
        while (watcher := queue.first()) is not None:
            oldest = self._store.retained if watcher.was_synced else self._store.compacted
            if watcher.stream.blocked:
                self._unsynced.pop(watcher)
                watcher.state = PARKED
                watcher.stream.parked[watcher] = None
            elif watcher.next < oldest:
                self._cancel_compacted(watcher, out)
            else:
                return watcher
        return None

    def _cancel_compacted(self, watcher: Watcher, out: Output) -> None:
        """Cancel a watcher whose history was compacted. As in etcd, the header has no revision."""
        stream = watcher.stream
        self._take_out(watcher)
        watcher.state = LOST
        body = watches.canceled_body(self._store.compacted)
        out.append((stream.id, self._header(0) + watcher.id_field + body))

    def _cancel_damaged(self, watcher: Watcher, out: Output) -> None:
        """Cancel a watcher whose next events cannot be read."""
        out += self.cancel(watcher.stream.id, watcher.id, errors.DAMAGED_TEXT)

    def _catch_up(
        self, chosen: Iterable[Watcher], changes: Sequence[Change], high: int, out: Output
    ) -> None:
        """Send these watchers their events up to `high`. Requeue those beyond the byte limit."""
        scratch = RangeIndex()
        ranged = [(watcher, scratch.group(watcher.key, watcher.end)) for watcher in chosen]
        matched = scratch.match(changes)
        batch = self._batch(changes, self.revision)
        encoded: dict[tuple[Group, int, int, int, int], Output] = {}  # equal watchers share bytes
        sent: dict[Stream, int] = {}
        total = 0
        for watcher, group in ranged:
            stream = watcher.stream
            hits, reached = matched.get(group), high
            if hits and changes[hits[-1]][0] >= watcher.next:
                short_bytes = self._short_step_bytes(stream)
                bytes_max = short_bytes or self._thresholds.slice_stream_bytes
                if total >= self._thresholds.slice_bytes or sent.get(stream, 0) >= bytes_max:
                    self._defer(watcher)
                    continue
                start = bisect_left(hits, watcher.next, key=lambda at: changes[at][0])
                form = watcher.bits & wire.FORM
                try:
                    stop = batch.cut(hits, start, form, short_bytes) if short_bytes else len(hits)
                    same = (group, start, stop, form, watcher.id)
                    bodies = [] if same in encoded else batch.bodies(hits[start:stop], form)
                except BackendCorrupt:  # a previous value
                    self._defer(watcher)  # only a queued watcher can be taken out
                    self._cancel_damaged(watcher, out)
                    continue
                if stop < len(hits):
                    reached = changes[hits[stop]][0] - 1
                responses = encoded.get(same)
                if responses is None:
                    responses = encoded[same] = []
                    self._deliver([watcher], batch.head, bodies, responses)
                if responses:
                    out += [(stream.id, response) for _, response in responses]
                    size = sum(len(response) for _, response in responses)
                    sent[stream] = sent.get(stream, 0) + size
                    stream.taken_bytes = stream.taken_bytes + size if short_bytes else 0
                    total += size
                    watcher.quiet = False
                    self.events_total += stop - start
            if watcher.state == SWEPT:
                if reached == high:
                    continue
                self._sweeps.remove(watcher)
            self._advance(watcher, reached, out)

    def _short_step_bytes(self, stream: Stream) -> int:
        """Return the size of the stream's catch-up step, or 0 for a full one.

        Only sending shows whether a stream is read, and an unread one holds its last step. So steps
        start short if the client has many unread streams, and grow as the stream takes them.
        """
        if self._unread.get(stream.client, 0) <= UNREAD_STREAMS_MAX:
            return 0
        full_bytes = self._thresholds.slice_stream_bytes
        return min(full_bytes, max(1 + full_bytes // 64, stream.taken_bytes // 16))

    def _advance(self, watcher: Watcher, revision: int, out: Output) -> None:
        """Record that a lagging watcher has received all events up to `revision`."""
        watcher.next = revision + 1
        watcher.stream.behind -= 1
        self._place(watcher)
        self._answer_progress(watcher.stream, out)

    def _begin_long(self, revision: int, watchers: list[Watcher]) -> None:
        long = self._long = RevisionInParts(revision)
        for watcher in watchers:
            watcher.state = GATHERING
            long.join(watcher)

    def _step_long(self, long: RevisionInParts, out: Output) -> None:
        """Read the next part of a long revision; once it is complete, send it to more watchers."""
        if not long.is_read and long.revision >= self._store.retained:
            try:
                changes, position = self._store.changes_of(
                    long.revision, long.position, self._thresholds.slice_changes
                )
                long.add(changes, self._batch(changes, self.revision), position)
            except BackendCorrupt:
                self._long = None
                for watcher, _ in long.waiting:
                    if watcher.state == GATHERING:
                        self._cancel_damaged(watcher, out)
            return
        batch, total = self._batch((), self.revision), 0
        for _ in range(min(len(long.waiting), self._thresholds.slice_watchers_max)):
            watcher, events = long.waiting.pop()
            if watcher.state != GATHERING:
                continue
            if watcher.stream.blocked or not long.is_read:
                self._unsynced.push(watcher)  # `_next_unsynced` parks or cancels it
                continue
            if bodies := events.bodies(batch):
                self._deliver([watcher], batch.head, bodies, out)
                watcher.quiet = False
                self.events_total += events.count
            self._advance(watcher, long.revision, out)
            total += wire.size_of(bodies)
            if total >= self._thresholds.slice_bytes:
                break
        if not long.waiting:
            self._long = None
