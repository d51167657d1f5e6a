"""Encodes and decodes Raft messages and stream frames (peer-wire §2). Pure.

The encoding matches etcd 3.5 byte for byte: proto2, with scalars written even when zero. Messages
are encoded and decoded by hand for speed.

`msgapp` streams have three frame types: a link heartbeat, entries that continue the previous
message (without repeating its terms), and a full message. `message` streams carry only full
messages, and use an empty one as the link heartbeat.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from struct import Struct
from typing import Final

from google.protobuf.message import DecodeError

from corum.common.values import MIB
from corum.pb import raftpb
from corum.pb.scanner import Scanner, Unusual
from corum.pb.varints import varint
from corum.raft import ConfState, Entry, EntryType, Message, MessageType, Snapshot
from corum.wal.codec import entry_heads

FRAME_BYTES_MAX: Final = 512 * MIB
"""The longest message of a stream (as etcd)."""
ENTRIES_MAX: Final = 1 << 20
"""Sanity limit on entries per frame. etcd sends at most 1 MiB per message."""

U64: Final = Struct(">Q")
_LINK_HEARTBEAT: Final = 0
_APP_ENTRIES: Final = 1
_APP: Final = 2
_NO_SNAPSHOT: Final = b"\x4a\x0a\x12\x08\x0a\x02\x28\x00\x10\x00\x18\x00"
_SNAP: Final = int(MessageType.SNAP)
_ENTRY_TYPES: Final[tuple[EntryType, ...]] = tuple(EntryType)
_MESSAGE_TYPES: Final[dict[int, MessageType]] = {int(kind): kind for kind in MessageType}

_member_varint: Final = lru_cache(64)(varint)  # cached, because 64-bit ids are slow to encode


class CodecError(Exception):
    """A peer sent malformed data. The connection is closed."""


def encode(message: Message) -> bytes:
    """Encode a raftpb.Message as etcd 3.5 does."""
    parts = [
        b"\x08%b\x10%b\x18%b\x20%b\x28%b\x30%b"
        % (
            varint(message.type),
            _member_varint(message.to),
            _member_varint(message.sender),
            varint(message.term),
            varint(message.log_term),
            varint(message.index),
        )
    ]
    if message.entries:
        heads = entry_heads(message.entries)
        for at, entry in enumerate(message.entries):
            parts.append(b":%b%b" % (varint(len(heads[at]) + len(entry.data)), heads[at]))
            parts.append(entry.data)
    parts += (b"\x40", varint(message.commit))
    snapshot = message.snapshot
    if snapshot is None:
        parts.append(_NO_SNAPSHOT)
    else:
        body = _encode_snapshot(snapshot)
        parts += (b"\x4a", varint(len(body)), body)
    parts.append(b"\x50\x01\x58" if message.reject else b"\x50\x00\x58")
    parts.append(varint(message.reject_hint))
    if message.context:
        parts += (b"\x62", varint(len(message.context)), message.context)
    return b"".join(parts)


def _encode_snapshot(snapshot: Snapshot) -> bytes:
    state = snapshot.conf_state
    groups = ((1, state.voters), (2, state.learners), (3, state.voters_outgoing))
    conf = b"".join(
        bytes((field << 3,)) + varint(member)
        for field, members in (*groups, (4, state.learners_next))
        for member in members
    )
    conf += b"\x28\x01" if state.auto_leave else b"\x28\x00"
    about = b"\x0a%b%b\x10%b\x18%b" % (
        varint(len(conf)),
        conf,
        varint(snapshot.index),
        varint(snapshot.term),
    )
    data = b"\x0a" + varint(len(snapshot.data)) + snapshot.data if snapshot.data else b""
    return b"%b\x12%b%b" % (data, varint(len(about)), about)


def decode(data: bytes) -> Message:
    """Decode a raftpb.Message. Raises CodecError."""
    return _decode(data, 0, len(data))


def _decode(data: bytes, start: int, stop: int) -> Message:
    try:
        return _message(Scanner(data, start, stop))
    except (Unusual, DecodeError, LookupError) as error:
        raise CodecError(f"no raft message: {error!r}") from None


def _message(fields: Scanner) -> Message:
    kind = to = sender = term = log_term = index = commit = reject = reject_hint = 0
    snapshot = context = b""
    entries: list[Entry] = []
    while tag := fields.advance():
        if tag == 0x3A:
            entries.append(_entry(fields.inner()))
        elif tag == 0x08:
            kind = fields.number
        elif tag == 0x10:
            to = fields.number
        elif tag == 0x18:
            sender = fields.number
        elif tag == 0x20:
            term = fields.number
        elif tag == 0x28:
            log_term = fields.number
        elif tag == 0x30:
            index = fields.number
        elif tag == 0x40:
            commit = fields.number
        elif tag == 0x4A:
            snapshot = fields.content()
        elif tag == 0x50:
            reject = fields.number
        elif tag == 0x58:
            reject_hint = fields.number
        elif tag == 0x62:
            context = fields.content()
    return Message(
        _MESSAGE_TYPES[kind],
        to=to,
        sender=sender,
        term=term,
        log_term=log_term,
        index=index,
        entries=entries,
        commit=commit,
        snapshot=_snapshot(snapshot) if kind == _SNAP else None,
        reject=reject != 0,
        reject_hint=reject_hint,
        context=context,
    )


def _entry(fields: Scanner) -> Entry:
    kind = term = index = 0
    data = b""
    while tag := fields.advance():
        if tag == 0x08:
            kind = fields.enum()
        elif tag == 0x10:
            term = fields.number
        elif tag == 0x18:
            index = fields.number
        elif tag == 0x22:
            data = fields.content()
    return Entry(term, index, _ENTRY_TYPES[kind], data)


def _snapshot(data: bytes) -> Snapshot:
    found = raftpb.Snapshot.FromString(data)
    about = found.metadata
    state = about.conf_state
    return Snapshot(
        about.index,
        about.term,
        ConfState(
            tuple(state.voters),
            tuple(state.learners),
            tuple(state.voters_outgoing),
            tuple(state.learners_next),
            state.auto_leave,
        ),
        found.data,
    )


# ---- writing


class MessageWriter:
    """Encodes the frames of a `message` stream."""

    heartbeat: bytes

    def __init__(self) -> None:
        self.heartbeat = frame(encode(Message(MessageType.HEARTBEAT)))

    def encode(self, messages: Sequence[Message]) -> bytes:
        """Encode the messages into one buffer."""
        return b"".join([frame(encode(message)) for message in messages])


def frame(body: bytes) -> bytes:
    """Prefix the data with its length."""
    return _u64(len(body)) + body


def _u64(number: int) -> bytes:
    return number.to_bytes(8, "big")


class AppWriter:
    """Encodes the frames of a `msgapp` stream.

    Like the reader, it tracks the last term and index.
    """

    def __init__(self) -> None:
        self.heartbeat = bytes((_LINK_HEARTBEAT,))
        self._term: int = 0
        self._index: int = 0

    def encode(self, messages: Sequence[Message]) -> bytes:
        """Encode append messages into one buffer."""
        parts: list[bytes] = []
        for message in messages:
            entries = message.entries
            if message.index == self._index and message.log_term == self._term == message.term:
                parts.append(b"\x01" + _u64(len(entries)))
                heads = entry_heads(entries)
                for at, entry in enumerate(entries):
                    parts.append(_u64(len(heads[at]) + len(entry.data)) + heads[at])
                    parts.append(entry.data)
                parts.append(_u64(message.commit))
                self._index += len(entries)
            else:
                body = encode(message)
                parts += (b"\x02", _u64(len(body)), body)
                self._term = message.term
                self._index = entries[-1].index if entries else message.index
        return b"".join(parts)


# ---- reading


class _Gathered:
    """Buffers a partial frame, and joins it only when it may be complete.

    A 100 MB frame arrives in thousands of chunks. Joining after each would take minutes.
    """

    __slots__ = ("_missing", "_parts")

    def __init__(self) -> None:
        self._parts: list[bytes] = []
        self._missing = 0

    def add(self, data: bytes) -> bytes:
        """Add `data`. Return the whole buffer, or no bytes while the frame is still incomplete."""
        if not self._parts:
            return data
        self._parts.append(data)
        self._missing -= len(data)
        if self._missing > 0:
            return b""
        whole = b"".join(self._parts)
        self._parts.clear()
        return whole

    def keep(self, rest: bytes, missing: int) -> None:
        """Buffer the start of a frame that needs at least `missing` more bytes."""
        if rest:
            self._parts.append(rest)
            self._missing = missing


class MessageReader:
    """Decodes a `message` stream, dropping link heartbeats."""

    def __init__(self) -> None:
        self._gathered = _Gathered()

    def feed(self, data: bytes) -> list[Message]:
        """Consume `data` and return the messages that it completes. Raises CodecError."""
        data = self._gathered.add(data)
        at, end, missing = 0, len(data), 1
        messages: list[Message] = []
        while end - at >= 8:
            start = at + 8
            stop = start + _length(data, at)
            if stop > end:
                missing = stop - end
                break
            message = _decode(data, start, stop)
            if message.type != MessageType.HEARTBEAT or message.sender or message.to:
                messages.append(message)
            at = stop
        self._gathered.keep(data[at:], missing)
        return messages


class AppReader:
    """Decodes a `msgapp` stream into append messages.

    Entries are decoded as they arrive, so that a frame in many chunks is read only once.
    """

    def __init__(self, local: int, remote: int) -> None:
        self._local = local
        self._remote = remote
        self._term = 0
        self._index = 0
        self._gathered = _Gathered()
        self._entries: list[Entry] = []
        self._parts_left = 0
        """The current frame's entries that have yet to arrive, and one for its commit index."""

    def feed(self, data: bytes) -> list[Message]:
        """Consume `data` and return the messages that it completes. Raises CodecError."""
        data = self._gathered.add(data)
        at, end, missing = 0, len(data), 1
        messages: list[Message] = []
        while at < end:
            kind = data[at]
            if self._parts_left:
                stop = self._part(data, at, messages)
            elif kind == _LINK_HEARTBEAT:
                stop = at + 1
            elif kind == _APP_ENTRIES:
                stop = self._count(data, at + 1)
            elif kind == _APP:
                stop = self._whole(data, at + 1, messages)
            else:
                raise CodecError(f"a frame of unknown type {kind}")
            if stop <= 0:
                missing = -stop
                break
            at = stop
        self._gathered.keep(data[at:], missing)
        return messages

    # These methods return the offset after their part, or -n if at least n bytes are missing.

    def _count(self, data: bytes, at: int) -> int:
        if len(data) - at < 8:
            return len(data) - at - 8
        count = _number(data, at)
        if count > ENTRIES_MAX:
            raise CodecError(f"a frame of {count} entries")
        self._parts_left = count + 1
        return at + 8

    def _part(self, data: bytes, at: int, messages: list[Message]) -> int:
        stop = at + 8
        if self._parts_left > 1 and stop <= len(data):
            stop += _length(data, at)
        if stop > len(data):
            return len(data) - stop
        self._parts_left -= 1
        if self._parts_left:
            try:
                self._entries.append(_entry(Scanner(data, at + 8, stop)))
            except (Unusual, LookupError) as error:
                raise CodecError(f"no entry: {error!r}") from None
            return stop
        entries, self._entries = self._entries, []
        messages.append(
            Message(
                MessageType.APP,
                to=self._local,
                sender=self._remote,
                term=self._term,
                log_term=self._term,
                index=self._index,
                entries=entries,
                commit=_number(data, at),
            )
        )
        self._index += len(entries)
        return stop

    def _whole(self, data: bytes, at: int, messages: list[Message]) -> int:
        if len(data) - at < 8:
            return len(data) - at - 8
        start = at + 8
        stop = start + _length(data, at)
        if stop > len(data):
            return len(data) - stop
        message = _decode(data, start, stop)
        self._term = message.term
        self._index = message.entries[-1].index if message.entries else message.index
        messages.append(message)
        return stop


def _number(data: bytes, at: int) -> int:
    """Read a `U64`. Compiled, this loop is faster than a call of `Struct`."""
    number = 0
    for place in range(at, at + 8):
        number = number * 256 + data[place]
    return number


def _length(data: bytes, at: int) -> int:
    length = _number(data, at)
    if length > FRAME_BYTES_MAX:
        raise CodecError(f"a frame of {length} bytes")
    return length
