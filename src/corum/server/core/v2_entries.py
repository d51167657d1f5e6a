"""Encodes and decodes the log entries of v2 requests."""

from __future__ import annotations

from typing import Any, Final

from corum.pb import etcdserver
from corum.pb.varints import varint
from corum.pb.wire import bytes_field, text_of
from corum.v2store import Request

METHODS: Final = {
    name: bytes_field(2, name.encode()) for name in ("POST", "PUT", "DELETE", "QGET", "SYNC")
}


def encode(request: Request, identity: bytes) -> bytes:
    """Encode an etcdserverpb.Request with all scalars present, like etcd 3.5 (peer-wire §6).

    This is done by hand because a message class takes six times as long. `identity` is the encoded
    request id field.
    """
    path, val = request.path.encode("utf-8", "replace"), request.val.encode("utf-8", "replace")
    # Most requests have only a value.
    is_plain = not (
        request.dir or request.prev_value or request.prev_index or request.prev_exist is not None
        or request.expiration_ns or request.recursive or request.sorted or request.refresh
        or request.time_ns
    )  # fmt: skip
    return b"%b%b\x1a%b%b\x22%b%b%b" % (
        identity, METHODS[request.method], varint(len(path)), path, varint(len(val)), val,
        _PLAIN if is_plain else _options(request),
    )  # fmt: skip


def _options(request: Request) -> bytes:
    """Encode `dir` and all the fields that follow it."""
    prev_value = request.prev_value.encode("utf-8", "replace")
    prev_exist = request.prev_exist
    return b"".join(
        (
            b"\x28\x01" if request.dir else b"\x28\x00",
            b"\x32", varint(len(prev_value)), prev_value,
            b"\x38", varint(request.prev_index),
            b"" if prev_exist is None else b"\x40\x01" if prev_exist else b"\x40\x00",
            b"\x48", varint(request.expiration_ns),
            b"\x50\x00\x58\x00",
            b"\x60\x01" if request.recursive else b"\x60\x00",
            b"\x68\x01\x70\x00\x78" if request.sorted else b"\x68\x00\x70\x00\x78",
            varint(request.time_ns),
            b"\x80\x01\x00\x88\x01\x01" if request.refresh else b"\x80\x01\x00",
        )
    )  # fmt: skip


_PLAIN: Final = _options(Request("PUT"))


def decode(data: bytes) -> tuple[int, Request]:
    """Decode a v2 log entry into (request id, request). Raises DecodeError."""
    return request_of(etcdserver.Request.FromString(data))


def request_of(message: Any) -> tuple[int, Request]:
    """Convert an etcdserverpb.Request to (request id, request)."""
    request = Request(
        _text(message.Method),
        _text(message.Path),
        _text(message.Val),
        message.Dir,
        _text(message.PrevValue),
        message.PrevIndex,
        message.PrevExist if message.HasField("PrevExist") else None,
        message.Expiration,
        message.Recursive,
        message.Sorted,
        message.Refresh,
        message.Time,
    )
    return message.ID, request


def _text(found: Any) -> str:
    """Convert a field to text: protobuf returns bytes when a Go member sent invalid UTF-8."""
    return found if isinstance(found, str) else text_of(found)
