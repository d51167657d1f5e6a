"""Maps the watchers of many clients to few watches of etcd. Pure.

A *stream* is a client's Watch call, with *watchers*. A *line* is one watch at etcd; watchers of the
same `Spec` share it. Each spec has one *main* line, which is up to date, and may have *late* lines,
which read history for watchers that start in the past. A late line that has caught up is merged
into the main line.

    create ──(permission and revision known: `checked`)──▶ on a line ◀───────────┐
                                                            │ (stream blocked)   │
                                                            ▼                    │
                                                          parked ──(unblocked)───┘

A watcher knows the next revision it needs. One that is ahead of its line gets events from there
on only; the line's other watchers get etcd's bytes as they came, but for the watcher's id. Nothing
is queued for a slow client: its watchers leave their lines and begin again where they were.

Effects gather in `told`, `wanted` and `unwanted`; the shell takes them after each batch.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from typing import Any, Final

from corum.mvcc.watch import COMPACTED, DUPLICATE_ID, EMPTY_RANGE
from corum.mvcc.watch_wire import (
    INVALID_ID,
    RESPONSE_BYTES,
    canceled_body,
    created_body,
    id_field,
)
from corum.pb import wire
from corum.values import value

QUEUE_MAX: Final = 10_000
"""Requests of one stream that wait for etcd's word on an earlier one."""


@value
class Spec:
    """The parameters of a watch except for the revision it begins at. Watches with equal ones are
    shared.

    `end` as in requests: b"" for the key alone. `options`: the encoded fields of the request that
    change its events. `needs_leader`: it is to end when its member has none.
    """

    key: bytes
    end: bytes
    options: bytes
    needs_leader: bool


class Line:
    """One watch at etcd. `next`: the revision that it tells next; `token`: as whom it was asked."""

    __slots__ = ("ahead", "id", "level", "next", "spec", "target", "token")

    def __init__(self, number: int, spec: Spec, token: str | None, start: int, target: int) -> None:
        self.id = number
        self.spec = spec
        self.token = token
        self.next = start
        self.target = target  # etcd's revision when the line began: beyond it, it is up to date
        self.level: dict[Watcher, None] = {}  # want all that comes
        self.ahead: dict[Watcher, None] = {}  # know some of what comes

    @property
    def watchers(self) -> list[Watcher]:
        return [*self.level, *self.ahead]


class Group:
    """The lines of one spec."""

    __slots__ = ("late", "main")

    def __init__(self) -> None:
        self.main: Line | None = None
        self.late: list[Line] = []


class Stream:
    """A client's Watch call."""

    __slots__ = ("call", "is_blocked", "needs_leader", "next_id", "queue", "token", "watchers")

    def __init__(self, call: int, token: str | None, needs_leader: bool) -> None:
        self.call = call
        self.token = token
        self.needs_leader = needs_leader
        self.watchers: dict[int, Watcher] = {}
        self.next_id = 0
        self.queue: deque[Request] = deque()
        self.is_blocked = False


class Watcher:
    """A client's watcher, by its id. `line` is None while it is parked."""

    __slots__ = ("field", "id", "line", "next", "spec", "stream", "wants_progress")

    def __init__(self, stream: Stream, number: int, spec: Spec, wants_progress: bool) -> None:
        self.stream = stream
        self.id = number
        self.field = id_field(number)
        self.spec = spec
        self.wants_progress = wants_progress
        self.next = 0
        self.line: Line | None = None


class Request:
    """A request whose turn comes after those before it on the same stream.

    `message` is a WatchRequest. Creations wait for `Sharing.checked`.
    """

    __slots__ = ("error", "is_ready", "message", "stream")

    def __init__(self, stream: Stream, message: Any, *, is_ready: bool) -> None:
        self.stream = stream
        self.message = message
        self.is_ready = is_ready
        self.error = ""


class Sharing:
    """All watches of one proxy."""

    def __init__(self) -> None:
        self.streams: dict[int, Stream] = {}
        self.told: list[tuple[int, bytes]] = []
        """(call, WatchResponse) for clients, in order."""
        self.wanted: list[Line] = []
        """Lines to open at etcd."""
        self.unwanted: list[Line] = []
        """Lines that have no clients left."""
        self.progress_asked: list[Stream] = []
        """Clients that want to know the revision that all of their watchers have reached."""
        self.lines_total = 0  # open ones
        self.watchers_total = 0  # on them
        self.events_shared = 0
        self._groups: dict[Spec, Group] = {}
        self._revision = 0  # newest one seen in any answer
        self._head = b"\x0a\x00"  # the header that came with it; Go's client needs one
        self._numbers = 0
        self._blocked = 0

    # ---- clients

    def open(self, call: int, token: str | None, *, needs_leader: bool) -> None:
        """A Watch call began."""
        self.streams[call] = Stream(call, token, needs_leader)

    def close(self, call: int) -> None:
        """Forget a call that has ended."""
        stream = self.streams.pop(call, None)
        if stream is None:
            return
        self._blocked -= stream.is_blocked
        stream.queue.clear()
        for watcher in stream.watchers.values():
            self._leave(watcher)

    def request(self, call: int, message: Any) -> Request | None:
        """A client's WatchRequest. One that is returned waits for `checked`."""
        stream = self.streams[call]
        is_creation = message.HasField("create_request")
        request = Request(stream, message, is_ready=not is_creation)
        stream.queue.append(request)
        if is_creation:
            return request
        self._take_turns(stream)
        return None

    def checked(self, request: Request, head: bytes, revision: int, error: str = "") -> None:
        """etcd's word on a creation: `revision` is its newest, `error` says why not."""
        if revision >= self._revision:
            self._revision, self._head = revision, head
        request.error = error
        request.is_ready = True
        self._take_turns(request.stream)

    def blocked(self, call: int) -> None:
        """The client does not keep up: its watchers leave their lines at the next event."""
        stream = self.streams.get(call)
        if stream is not None and not stream.is_blocked:
            stream.is_blocked = True
            self._blocked += 1

    def unblocked(self, call: int) -> None:
        """The stream has free space again: its watchers continue where they were."""
        stream = self.streams.get(call)
        if stream is None or not stream.is_blocked:
            return
        stream.is_blocked = False
        self._blocked -= 1
        for watcher in stream.watchers.values():
            if watcher.line is None:
                self._place(watcher)

    # ---- etcd

    def heard(self, line: Line, response: Any, data: bytes) -> None:
        """A WatchResponse for `line`; `data` are its bytes."""
        head, body = parts(data)
        if response.header.revision >= self._revision:
            self._revision, self._head = response.header.revision, head
        if response.canceled:
            self._ended(line, head, body, response.compact_revision)
        elif response.events:
            if self._blocked:
                self._shed(line)
            self._tell(line, response, head, body)
            self._arrive(line)
        elif not response.created:
            line.next = max(response.header.revision + 1, line.next)
            for watcher in line.level:
                if watcher.wants_progress and not watcher.stream.is_blocked:
                    self.told.append((watcher.stream.call, head + watcher.field))
            self._arrive(line)

    def refused(self, line: Line, response: Any, data: bytes) -> None:
        """Retry with another client's token, if there is one, after etcd refused `line.token`."""
        head, body = parts(data)
        others = [each for each in line.watchers if each.stream.token != line.token]
        for watcher in others:
            self._leave(watcher)
        self._ended(line, head, body, response.compact_revision)
        for watcher in others:
            self._place(watcher)

    # ---- requests, when it is their turn

    def _take_turns(self, stream: Stream) -> None:
        queue = stream.queue
        while queue and queue[0].is_ready:
            request = queue.popleft()
            message = request.message
            if message.HasField("create_request"):
                self._create(request, message.create_request)
            elif message.HasField("cancel_request"):
                self._cancel(stream, message.cancel_request.watch_id)
            elif message.HasField("progress_request") and stream.watchers:
                self.progress_asked.append(stream)

    def _create(self, request: Request, wanted: Any) -> None:
        """Create a watcher as etcd does, errors included (`mvcc.watch.WatchHub.create`)."""
        stream = request.stream
        key, end = wanted.key or b"\0", wanted.range_end
        number = wanted.watch_id
        error = request.error
        if not error and wanted.start_revision < 0:
            error = COMPACTED
        elif not error and end and end != b"\0" and key >= end:
            error = EMPTY_RANGE
        elif not error and number in stream.watchers and number:
            error = DUPLICATE_ID
        if error:
            refusal = self._head + id_field(INVALID_ID) + created_body(error)
            self.told.append((stream.call, refusal))
            return
        if not number:
            while stream.next_id in stream.watchers:
                stream.next_id += 1
            number = stream.next_id
            stream.next_id += 1
        spec = Spec(key, end, options_of(wanted), stream.needs_leader)
        watcher = Watcher(stream, number, spec, wanted.progress_notify)
        stream.watchers[number] = watcher
        watcher.next = wanted.start_revision or self._revision + 1
        self.told.append((stream.call, self._head + watcher.field + created_body()))
        if not stream.is_blocked:
            self._place(watcher)

    def _cancel(self, stream: Stream, number: int) -> None:
        watcher = stream.watchers.pop(number, None)
        if watcher is not None:
            self._leave(watcher)
            self.told.append((stream.call, self._head + watcher.field + canceled_body()))

    # ---- lines

    def _place(self, watcher: Watcher) -> None:
        """Onto a line that misses nothing the watcher needs; a new one if there is none."""
        group = self._groups.setdefault(watcher.spec, Group())
        line = group.main
        if line is None or line.next > watcher.next:
            fits = (late for late in group.late if late.next <= watcher.next)
            line = next(fits, None) if watcher.next <= self._revision else None
        if line is None:
            self._numbers += 1
            token = watcher.stream.token
            line = Line(self._numbers, watcher.spec, token, watcher.next, self._revision)
            if watcher.next == self._revision + 1 and group.main is None:
                group.main = line
            else:
                group.late.append(line)
            self.lines_total += 1
            self.wanted.append(line)
        self._join(watcher, line)

    def _join(self, watcher: Watcher, line: Line) -> None:
        assert line.next <= watcher.next, f"line at {line.next}, watcher at {watcher.next}"
        watcher.line = line
        self.watchers_total += 1
        (line.level if line.next == watcher.next else line.ahead)[watcher] = None

    def _leave(self, watcher: Watcher) -> None:
        """Off its line, which ends when it was the last."""
        line = watcher.line
        if line is None:
            return
        watcher.line = None
        self.watchers_total -= 1
        if watcher in line.level:
            watcher.next = line.next
            del line.level[watcher]
        else:
            del line.ahead[watcher]
        if not line.level and not line.ahead:
            self._drop(line)
            self.unwanted.append(line)

    def _drop(self, line: Line) -> None:
        self.lines_total -= 1
        group = self._groups[line.spec]
        if group.main is line:
            group.main = None
        else:
            group.late.remove(line)
        if group.main is None and not group.late:
            del self._groups[line.spec]

    def _shed(self, line: Line) -> None:
        """Park the watchers of clients that do not keep up."""
        for watcher in [each for each in line.watchers if each.stream.is_blocked]:
            self._leave(watcher)

    def _arrive(self, line: Line) -> None:
        """A late line that is up to date becomes the main one, or joins it."""
        group = self._groups.get(line.spec)
        if group is None or line not in group.late or line.next <= line.target:
            return
        main = group.main
        if main is None:
            group.late.remove(line)
            group.main = line
        elif main.next <= line.next:
            for watcher in line.watchers:
                self._leave(watcher)
                self._join(watcher, main)

    # ---- telling

    def _tell(self, line: Line, response: Any, head: bytes, body: bytes) -> None:
        """Send events to all watchers on the line. Watchers with equal ids share the whole
        response."""
        last = response.events[-1].kv.mod_revision
        append = self.told.append
        for part in (body,) if len(body) <= RESPONSE_BYTES else _cut(response.events):
            made: dict[bytes, bytes] = {}
            for watcher in line.level:
                field = watcher.field
                whole = made.get(field)
                if whole is None:
                    whole = made[field] = head + field + part
                append((watcher.stream.call, whole))
        self.events_shared += max(0, len(line.level) - 1)
        line.next = max(last + 1, line.next)
        for watcher in list(line.ahead):
            if watcher.next <= last:
                events = [each for each in response.events if each.kv.mod_revision >= watcher.next]
                for part in _cut(events):
                    append((watcher.stream.call, head + watcher.field + part))
            if watcher.next <= line.next:
                del line.ahead[watcher]
                line.level[watcher] = None

    def _ended(self, line: Line, head: bytes, body: bytes, compacted: int) -> None:
        """Handle a watch that etcd ended: end the clients that cannot move to another line."""
        if not line.level and not line.ahead:
            return  # nobody needs it any more, which etcd has just heard
        for watcher in line.watchers:
            self._leave(watcher)
            if compacted and watcher.next >= compacted:
                self._place(watcher)
                continue
            del watcher.stream.watchers[watcher.id]
            self.told.append((watcher.stream.call, head + watcher.field + body))


def _cut(events: Iterable[Any]) -> list[bytes]:
    """Encoded events in pieces that clients take, never cut within a revision.

    A member that has much to tell a late watcher does it in one message of up to 1,000 revisions.
    """
    pieces: list[bytes] = []
    piece: list[bytes] = []
    size = revision = 0
    for event in events:
        if size >= RESPONSE_BYTES and event.kv.mod_revision != revision:
            pieces.append(b"".join(piece))
            piece, size = [], 0
        revision = event.kv.mod_revision
        piece.append(wire.bytes_field(11, event.SerializeToString()))
        size += len(piece[-1])
    return [*pieces, b"".join(piece)]


def options_of(wanted: Any) -> bytes:
    """The fields of a WatchCreateRequest that change which events come, and how."""
    filters = b"".join(b"\x28" + wire.varint(kind) for kind in sorted(set(wanted.filters)))
    return filters + (b"\x30\x01" if wanted.prev_kv else b"")


def parts(data: bytes) -> tuple[bytes, bytes]:
    """Split a response into its header field and the bytes after the watch id. Fields stand in
    their order."""
    at = 0
    if data[:1] == b"\x0a":
        size, at = wire.read_varint(data, 1)
        at += size
    head = data[:at]
    if data[at : at + 1] == b"\x10":
        _, at = wire.read_varint(data, at + 1)
    return head, data[at:]
