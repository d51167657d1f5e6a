"""Encodes and decodes raftpb.ConfChange and ConfChangeV2, the data of configuration entries.

As in etcd, every scalar is present, even 0. The decoders skip unknown fields, and raise ValueError.
"""

from __future__ import annotations

from corum.pb import tag_bytes, tags
from corum.pb.codec.raft_values import (
    ConfChange,
    ConfChangeSingle,
    ConfChangeType,
    ConfChangeV2,
    Transition,
)
from corum.pb.varints import optional_content, sized, varint
from corum.pb.wire import Fields


def encode_change(change: ConfChange) -> bytes:
    return b"".join((
        tag_bytes.CONF_CHANGE_ID, varint(change.id),
        tag_bytes.CONF_CHANGE_TYPE, varint(change.type),
        tag_bytes.CONF_CHANGE_NODE_ID, varint(change.node_id),
        optional_content(tag_bytes.CONF_CHANGE_CONTEXT, change.context),
    ))  # fmt: skip


def decode_change(data: bytes) -> ConfChange:
    fields = Fields(data)
    return ConfChange(
        ConfChangeType(fields.number(tags.CONF_CHANGE_TYPE)),
        fields.number(tags.CONF_CHANGE_NODE_ID),
        fields.content(tags.CONF_CHANGE_CONTEXT),
        fields.number(tags.CONF_CHANGE_ID),
    )


def encode_change_v2(change: ConfChangeV2) -> bytes:
    data = tag_bytes.CONF_CHANGE_V2_TRANSITION + varint(change.transition)
    for one in change.changes:
        kind = tag_bytes.CONF_CHANGE_SINGLE_TYPE + varint(one.type)
        member = tag_bytes.CONF_CHANGE_SINGLE_NODE_ID + varint(one.node_id)
        data += tag_bytes.CONF_CHANGE_V2_CHANGES + sized(kind + member)
    return data + optional_content(tag_bytes.CONF_CHANGE_V2_CONTEXT, change.context)


def decode_change_v2(data: bytes) -> ConfChangeV2:
    fields = Fields(data)
    changes = [
        ConfChangeSingle(
            ConfChangeType(one.number(tags.CONF_CHANGE_SINGLE_TYPE)),
            one.number(tags.CONF_CHANGE_SINGLE_NODE_ID),
        )
        for one in map(Fields, fields.contents(tags.CONF_CHANGE_V2_CHANGES))
    ]
    transition = Transition(fields.number(tags.CONF_CHANGE_V2_TRANSITION))
    return ConfChangeV2(tuple(changes), transition, fields.content(tags.CONF_CHANGE_V2_CONTEXT))
