"""A hand-written decoder for the most common log entry, a plain put.

Followers decode every entry. This takes 40 % of the time of protobuf's decoder, and lets them use
the same fast apply path as the leader.
"""

from __future__ import annotations

from typing import Any, Final

from google.protobuf.message import DecodeError

from corum.pb import raft_internal

_PUT: Final = 0x22  # tag of InternalRaftRequest.put; _HEADER is the tag of its header
_HEADER: Final = b"\xa2\x06"
_KEY: Final = 0x0A  # PutRequest.key and value
_VALUE: Final = 0x12
_header: Final[Any] = raft_internal.RequestHeader.FromString


def plain_put(data: bytes) -> tuple[int, tuple[bytes, bytes]] | None:
    """Decode a plain put into (request id, (key, value)). Return None for any other entry.

    A plain put has a key below 128 bytes, a value of 1 to about 16,000 bytes and no options, and
    its header comes last. Other entries need the full decoder.
    """
    try:
        if data[0] != _PUT:
            return None
        size, at = data[1], 2
        if size > 127:
            size, at = size & 127 | data[2] << 7, 3
            if data[2] > 127:
                return None
        end = at + size
        middle = at + 2 + data[at + 1]
        if data[at] != _KEY or not 0 < data[at + 1] < 128 or data[middle] != _VALUE:
            return None
        length, value = data[middle + 1], middle + 2
        if length > 127:
            length, value = length & 127 | data[value] << 7, value + 1
            if data[value - 1] > 127:
                return None
        if not length or value + length != end or data[end : end + 2] != _HEADER:
            return None
        if data[end + 2] > 127 or end + 3 + data[end + 2] != len(data):
            return None
    except IndexError:
        return None
    try:
        request_id: int = _header(data[end + 3 :]).ID
    except DecodeError:  # the full decoder will report the error
        return None
    return (request_id, (data[at + 2 : middle], data[value:end])) if request_id else None
