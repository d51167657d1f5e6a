"""Encodes and decodes the log's records, without the protobuf library.

Every entry passes here once, so the encoders are tuned; they match etcd 3.5 byte for byte: proto2,
with all scalar fields present even when zero, and `data` absent when empty. The decoders accept any
order and omission of fields (etcd 3.7 omits zeros). (etcd: raft/raftpb/raft.proto,
server/wal/walpb/record.proto, server/etcdserver/api/snap/snappb/snap.proto at v3.5.1)
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from corum.common.values import value
from corum.pb.varints import varint
from corum.raft.messages import ConfState, Entry, EntryType, HardState, Snapshot

_ENTRY_TYPES: Final = tuple(EntryType)
U64_MAX: Final = 2**64 - 1


class CodecError(ValueError):
    """The bytes are not a protobuf message of the expected type."""


@value
class WalSnapshot:
    """A WAL record that refers to a `.snap` file. Every log begins with one for (0, 0)."""

    index: int = 0
    term: int = 0
    conf_state: ConfState | None = None  # since etcd 3.5; absent in the first record


def read_varint(data: bytes, at: int) -> tuple[int, int]:
    """Return the varint at `at` and its end offset. Raises CodecError if it is malformed."""
    number = shift = 0
    try:
        while shift < 70:
            byte = data[at]
            at += 1
            if byte < 128:
                return (number | byte << shift) & U64_MAX, at
            number |= (byte & 127) << shift
            shift += 7
    except IndexError:
        pass
    raise CodecError("bad varint")


def fields(data: bytes) -> Iterator[tuple[int, int | bytes]]:
    """Yield (field number, value). Length-delimited values are bytes, all others are ints."""
    at, end = 0, len(data)
    while at < end:
        tag, at = read_varint(data, at)
        kind = tag & 7
        if tag < 8:
            raise CodecError("field number 0")
        if kind == 0:
            number, at = read_varint(data, at)
            yield tag >> 3, number
            continue
        if kind == 2:
            size, at = read_varint(data, at)
        elif kind in (1, 5):
            size = 8 if kind == 1 else 4
        else:
            raise CodecError(f"wire type {kind}")
        if size > end - at:
            raise CodecError("field cut off")
        part = data[at : at + size]
        yield tag >> 3, part if kind == 2 else int.from_bytes(part, "little")
        at += size


def numbers_and_bytes(data: bytes) -> tuple[dict[int, int], dict[int, bytes]]:
    """Return the last value of each field, in two dicts: numeric and length-delimited."""
    numbers: dict[int, int] = {}
    parts: dict[int, bytes] = {}
    for field, item in fields(data):
        if isinstance(item, int):
            numbers[field] = item
        else:
            parts[field] = item
    return numbers, parts


# --- entries ---------------------------------------------------------------------------------


def encode_entry(entry: Entry) -> bytes:
    """Encode a raftpb.Entry, as in the log and in messages between members."""
    return entry_heads((entry,))[0] + entry.data


def entry_heads(entries: Sequence[Entry]) -> list[bytes]:
    """Return the bytes of each raftpb.Entry before its data. Empty data is left out, as in etcd."""
    heads: list[bytes] = []
    term, kind, shared = -1, EntryType.NORMAL, b""
    for entry in entries:
        if entry.term != term or entry.type is not kind:
            term, kind = entry.term, entry.type
            shared = b"\x08%b\x10%b\x18" % (varint(kind), varint(term))
        index, size = varint(entry.index), len(entry.data)
        heads.append(b'%b%b"%b' % (shared, index, varint(size)) if size else shared + index)
    return heads


def decode_entry(data: bytes) -> Entry:
    """Decode a raftpb.Entry. Raises ValueError."""
    try:
        if data[0] == 8 and data[2] == 16:  # the layout of corum and of etcd up to 3.6
            term, at = read_varint(data, 3)
            if data[at] == 24:
                index, at = read_varint(data, at + 1)
                if at == len(data):
                    return Entry(term, index, _ENTRY_TYPES[data[1]])
                if data[at] == 34:
                    size, at = read_varint(data, at + 1)
                    if at + size == len(data):
                        return Entry(term, index, _ENTRY_TYPES[data[1]], data[at:])
    except IndexError:
        pass
    numbers, parts = numbers_and_bytes(data)
    get = numbers.get
    return Entry(get(2, 0), get(3, 0), EntryType(get(1, 0)), parts.get(4, b""))


def encode_hard_state(state: HardState) -> bytes:
    """Encode a raftpb.HardState."""
    return b"\x08%b\x10%b\x18%b" % (varint(state.term), varint(state.vote), varint(state.commit))


def decode_hard_state(data: bytes) -> HardState:
    """Decode a raftpb.HardState. Raises CodecError, also for an entry, whose fields are alike."""
    numbers, parts = numbers_and_bytes(data)
    if parts or (numbers.get(2) and not numbers.get(1)):  # data, or a vote without a term
        raise CodecError("not a hard state")
    return HardState(term=numbers.get(1, 0), vote=numbers.get(2, 0), commit=numbers.get(3, 0))


# --- configuration and snapshots -----------------------------------------------------------------


def encode_conf_state(state: ConfState) -> bytes:
    """Encode a raftpb.ConfState: ids unpacked, in the given order; `auto_leave` always written."""
    groups = (
        (b"\x08", state.voters),
        (b"\x10", state.learners),
        (b"\x18", state.voters_outgoing),
        (b"\x20", state.learners_next),
    )
    ids = b"".join(tag + varint(member) for tag, group in groups for member in group)
    return ids + (b"\x28\x01" if state.auto_leave else b"\x28\x00")


def decode_conf_state(data: bytes) -> ConfState:
    """Decode a raftpb.ConfState, with packed or unpacked ids."""
    groups: dict[int, list[int]] = {1: [], 2: [], 3: [], 4: []}
    auto_leave = False
    for field, item in fields(data):
        if field == 5:
            auto_leave = bool(item)
        elif field in groups and isinstance(item, int):
            groups[field].append(item)
        elif field in groups and isinstance(item, bytes):
            at = 0
            while at < len(item):
                member, at = read_varint(item, at)
                groups[field].append(member)
    return ConfState(
        voters=tuple(groups[1]),
        learners=tuple(groups[2]),
        voters_outgoing=tuple(groups[3]),
        learners_next=tuple(groups[4]),
        auto_leave=auto_leave,
    )


def encode_wal_snapshot(snapshot: WalSnapshot) -> bytes:
    """Encode a walpb.Snapshot."""
    head = b"\x08%b\x10%b" % (varint(snapshot.index), varint(snapshot.term))
    if snapshot.conf_state is None:
        return head
    conf = encode_conf_state(snapshot.conf_state)
    return head + b"\x1a" + varint(len(conf)) + conf


def decode_wal_snapshot(data: bytes) -> WalSnapshot:
    """Decode a walpb.Snapshot."""
    numbers, parts = numbers_and_bytes(data)
    conf = decode_conf_state(parts[3]) if 3 in parts else None
    return WalSnapshot(numbers.get(1, 0), numbers.get(2, 0), conf)


def encode_snapshot(snapshot: Snapshot) -> bytes:
    """Encode a raftpb.Snapshot, as in `.snap` files and in messages between members."""
    conf = encode_conf_state(snapshot.conf_state)
    meta = b"\x0a%b%b\x10%b\x18%b" % (
        varint(len(conf)),
        conf,
        varint(snapshot.index),
        varint(snapshot.term),
    )
    if not snapshot.data:
        return b"\x12%b%b" % (varint(len(meta)), meta)
    size = varint(len(snapshot.data))
    return b"\x0a%b%b\x12%b%b" % (size, snapshot.data, varint(len(meta)), meta)


def decode_snapshot(data: bytes) -> Snapshot:
    """Decode a raftpb.Snapshot."""
    _, parts = numbers_and_bytes(data)
    numbers, meta = numbers_and_bytes(parts.get(2, b""))
    return Snapshot(
        index=numbers.get(2, 0),
        term=numbers.get(3, 0),
        conf_state=decode_conf_state(meta.get(1, b"")),
        data=parts.get(1, b""),
    )


# --- etcd's own -------------------------------------------------------------------------------


def encode_metadata(node_id: int, cluster_id: int) -> bytes:
    """Encode an etcdserverpb.Metadata, which names the log's member and cluster."""
    return b"\x08%b\x10%b" % (varint(node_id), varint(cluster_id))


def decode_metadata(data: bytes) -> tuple[int, int]:
    """Decode an etcdserverpb.Metadata into (member id, cluster id)."""
    numbers, _ = numbers_and_bytes(data)
    return numbers.get(1, 0), numbers.get(2, 0)
