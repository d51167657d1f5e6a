"""Encodes and decodes configuration entries: raftpb.ConfChange and ConfChangeV2.

This is the only module of the package that knows an encoding: a leader must inspect such entries
before appending them, even if a follower forwarded them as bytes. The encoding matches etcd's
(every scalar of ConfChange is present, even 0; ConfChangeV2 writes `transition` first). The decoder
is lenient: it skips unknown fields, and missing ones are 0.
"""

from __future__ import annotations

from corum.pb.wire import VARINT, bytes_field, values, varint
from corum.raft.messages import (
    ConfChange,
    ConfChangeCorrupt,
    ConfChangeSingle,
    ConfChangeType,
    ConfChangeV2,
    Entry,
    EntryType,
    Transition,
)


def encode(change: ConfChange | ConfChangeV2) -> tuple[EntryType, bytes]:
    """Return the entry type and data for `change`.

    An empty V2 change (leave joint) has empty data.
    """
    if isinstance(change, ConfChange):
        data = _uint(1, change.id) + _uint(2, change.type) + _uint(3, change.node_id)
        if change.context:
            data += bytes_field(4, change.context)
        return EntryType.CONF_CHANGE, data
    if change == ConfChangeV2():
        return EntryType.CONF_CHANGE_V2, b""
    data = _uint(1, change.transition)
    for single in change.changes:
        data += bytes_field(2, _uint(1, single.type) + _uint(2, single.node_id))
    if change.context:
        data += bytes_field(3, change.context)
    return EntryType.CONF_CHANGE_V2, data


def decode(entry: Entry) -> ConfChange | ConfChangeV2:
    """Decode the change in a configuration entry. Raises ConfChangeCorrupt."""
    try:
        if entry.type == EntryType.CONF_CHANGE:
            return _decode_v1(entry.data)
        assert entry.type == EntryType.CONF_CHANGE_V2, f"{entry!r} holds no configuration change"
        return _decode_v2(entry.data)
    except (IndexError, ValueError, TypeError) as error:
        raise ConfChangeCorrupt(f"entry {entry.term}/{entry.index}: {error}") from error


def as_v2(change: ConfChange | ConfChangeV2) -> ConfChangeV2:
    """Convert a single-member change to the equivalent ConfChangeV2."""
    if isinstance(change, ConfChangeV2):
        return change
    return ConfChangeV2(
        changes=(ConfChangeSingle(change.type, change.node_id),), context=change.context
    )


def _decode_v1(data: bytes) -> ConfChange:
    change = ConfChange(ConfChangeType.ADD_NODE, 0)
    fields: dict[int, int | bytes] = dict(values(data))
    return ConfChange(
        type=ConfChangeType(_as_int(fields.get(2, change.type))),
        node_id=_as_int(fields.get(3, 0)),
        context=_as_bytes(fields.get(4, b"")),
        id=_as_int(fields.get(1, 0)),
    )


def _decode_v2(data: bytes) -> ConfChangeV2:
    changes: list[ConfChangeSingle] = []
    transition = Transition.AUTO
    context = b""
    for number, value in values(data):
        if number == 1:
            transition = Transition(_as_int(value))
        elif number == 2:
            single = dict(values(_as_bytes(value)))
            kind = ConfChangeType(_as_int(single.get(1, 0)))
            changes.append(ConfChangeSingle(kind, _as_int(single.get(2, 0))))
        elif number == 3:
            context = _as_bytes(value)
    return ConfChangeV2(tuple(changes), transition, context)


def _uint(number: int, value: int) -> bytes:
    return varint(number << 3 | VARINT) + varint(value)


def _as_int(value: int | bytes) -> int:
    if isinstance(value, bytes):
        raise TypeError("bytes where a number belongs")
    return value


def _as_bytes(value: int | bytes) -> bytes:
    if not isinstance(value, bytes):
        raise TypeError("a number where bytes belong")
    return value
