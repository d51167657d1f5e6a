"""Finds the key range of a request or watch response in its first bytes, without decoding it."""

from __future__ import annotations

from typing import Final

from corum.mvcc.revision import read_varint

HEAD_BYTES: Final = 1_024
"""Only this much of a message is searched, so a search is cheap for any input."""
PREFIX_BYTES_MAX: Final = 128
_VARINT: Final = 0
_BYTES: Final = 2


class _Place:
    """Locates a key by field numbers: `path` leads to the message that has `key` and `end`."""

    def __init__(self, path: list[int], key: int = 1, end: int = 0) -> None:
        self.path = path
        self.key = key
        self.end = end


_KEY: Final = [_Place([])]
_RANGE: Final = [_Place([], end=2)]
_PLACES: Final[dict[str, list[_Place]]] = {
    **dict.fromkeys(("Range", "RangeStream", "DeleteRange"), _RANGE),
    **dict.fromkeys(("Put", "Lock", "Unlock", "Campaign", "Leader", "Observe"), _KEY),
    **dict.fromkeys(("Proclaim", "Resign"), [_Place([1])]),  # noqa: RUF024
    # the first operation on success (put, range, delete), else the first comparison
    "Txn": [_Place([2, 2]), _Place([2, 1], end=2), _Place([2, 3], end=2), _Place([1], 3, 64)],
    # a create request, or the first event of a response
    "Watch": [_Place([1], end=2), _Place([11, 2])],
}


def key_range(method: str, message: bytes) -> tuple[bytes, bytes]:
    """Return key and range end; both are empty if the message has no key or is malformed."""
    for place in _PLACES.get(method, []):
        inner = message[:HEAD_BYTES]
        for number in place.path:
            inner = _field(inner, number)
        key = _field(inner, place.key)
        if key:
            return key, _field(inner, place.end) if place.end else b""
    return b"", b""


def _field(message: bytes, number: int) -> bytes:
    at = 0
    try:
        while at < len(message):
            tag, at = read_varint(message, at)
            size, at = read_varint(message, at)
            if tag & 7 == _BYTES:
                if tag >> 3 == number:
                    end = min(at + size, len(message))
                    return message[at:end]
                at += size
            elif tag & 7 != _VARINT:
                break
    except IndexError:
        return b""
    return b""


def prefix_of(key: bytes, depth: int) -> bytes:
    """Return the first `depth` directories of a key, or the key if it is in no directory."""
    key = key[:PREFIX_BYTES_MAX]
    end = 0
    for _ in range(depth):
        slash = key.find(b"/", end + 1)
        if slash < 0:
            break
        end = slash + 1
    return key[:end] if end else key
