"""Reads transactions that are nested too deeply for protobuf's decoder, which etcd accepts."""

from __future__ import annotations

from typing import Any, Final

from google.protobuf.message import DecodeError

from corum.api.grpc.bounds import depth_of
from corum.pb import lenient, rpc
from corum.pb.wire import bytes_field, int_field

PROTOBUF_DEPTH: Final = 49
"""protobuf decodes up to 100 nested messages, and each transaction level uses two."""


def read_deep(message: bytes, ops_max: int) -> tuple[Any, bytes] | None:
    """Return the TxnRequest and its bytes for the log; None if it is invalid rather than deep."""
    if depth_of(message, ops_max) < PROTOBUF_DEPTH:
        return None
    try:
        request = lenient.read(rpc.TxnRequest, message)
    except DecodeError:
        return None
    return request, _encoded(request)


def _encoded(message: Any) -> bytes:
    """Encode the known fields that are not empty, so that every member reads the same request."""
    parts: list[bytes] = []
    for field, content in message.ListFields():
        if isinstance(content, int):
            parts.append(int_field(field.number, content))
        elif isinstance(content, bytes):
            parts.append(bytes_field(field.number, content) if content else b"")
        else:
            items = content if field.default_value == [] else [content]
            parts += [bytes_field(field.number, _encoded(item)) for item in items]
    return b"".join(parts)
