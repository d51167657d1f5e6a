"""Converts between configuration changes and their entries.

A leader must inspect such entries before appending them, even if they arrive as bytes.
"""

from __future__ import annotations

from corum.pb.codec.conf_changes import (
    decode_change,
    decode_change_v2,
    encode_change,
    encode_change_v2,
)
from corum.pb.codec.raft_values import (
    ConfChange,
    ConfChangeSingle,
    ConfChangeV2,
    Entry,
    EntryType,
)
from corum.raft.messages import ConfChangeCorrupt


def encode(change: ConfChange | ConfChangeV2) -> tuple[EntryType, bytes]:
    """Return the entry type and data for `change`.

    An empty V2 change (leave joint) has empty data.
    """
    if isinstance(change, ConfChange):
        return EntryType.CONF_CHANGE, encode_change(change)
    return EntryType.CONF_CHANGE_V2, b"" if change == ConfChangeV2() else encode_change_v2(change)


def decode(entry: Entry) -> ConfChange | ConfChangeV2:
    """Decode the change in a configuration entry. Raises ConfChangeCorrupt."""
    try:
        if entry.type == EntryType.CONF_CHANGE:
            return decode_change(entry.data)
        assert entry.type == EntryType.CONF_CHANGE_V2, f"{entry!r} holds no configuration change"
        return decode_change_v2(entry.data)
    except ValueError as error:
        raise ConfChangeCorrupt(f"entry {entry.term}/{entry.index}: {error}") from error


def as_v2(change: ConfChange | ConfChangeV2) -> ConfChangeV2:
    """Convert a single-member change to the equivalent ConfChangeV2."""
    if isinstance(change, ConfChangeV2):
        return change
    return ConfChangeV2(
        changes=(ConfChangeSingle(change.type, change.node_id),), context=change.context
    )
