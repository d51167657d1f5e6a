"""Hand-written protobuf encoding and decoding, for hot paths that splice messages.

Pure functions on `bytes`; no message class is known here. A record is `tag + payload`; integers are
varints of their 64-bit two's complement, so a negative int64 takes ten bytes.
"""

from __future__ import annotations

from corum.common.hints import TYPE_CHECKING

if TYPE_CHECKING:
    from typing import Final

VARINT: Final = 0
FIXED64: Final = 1
BYTES: Final = 2
GROUP: Final = 3
GROUP_END: Final = 4
FIXED32: Final = 5

_MASK64: Final = (1 << 64) - 1
_SURROGATES: Final = r"[\ud800-\udfff]"  # compiled at its first use, to keep imports short


def _encode(number: int) -> bytes:
    out = bytearray()
    while number > 0x7F:
        out.append(number & 0x7F | 0x80)
        number >>= 7
    out.append(number)
    return bytes(out)


_OCTETS: Final = [bytes((number,)) for number in range(0x100)]
# Precomputed varints for tags and typical lengths. The 2,048 entries take 0.1 MB and 0.1 ms.
_TABLE: Final = (
    *_OCTETS[:0x80],
    *[low + high for high in _OCTETS[1:16] for low in _OCTETS[0x80:]],
)
_TABLE_SIZE: Final = len(_TABLE)


def varint(number: int) -> bytes:
    """Encode `number` as a varint. A negative int64 or enum becomes its 64-bit two's complement."""
    if 0 <= number < _TABLE_SIZE:
        return _TABLE[number]
    if number < 0:
        number &= _MASK64
    if number < 0x200000:  # three bytes without the loop; two-byte values fit as well
        if number < 0x4000:
            return bytes((number & 0x7F | 0x80, number >> 7))
        return bytes((number & 0x7F | 0x80, number >> 7 & 0x7F | 0x80, number >> 14))
    return _encode(number)


def tag(field: int, wire_type: int) -> bytes:
    """Encode the tag that precedes a field's value. Compute it once, at import."""
    return varint(field << 3 | wire_type)


def int_field(field: int, number: int) -> bytes:
    """Encode a field of any varint type. Returns b"" for 0, which proto3 omits."""
    return varint(field << 3) + varint(number) if number else b""


def bytes_field(field: int, data: bytes) -> bytes:
    """Encode a bytes, string or message field, even if it is empty."""
    return varint(field << 3 | BYTES) + varint(len(data)) + data


def read_varint(data: bytes | memoryview, at: int) -> tuple[int, int]:
    """Return the unsigned varint at offset `at`, and the offset after it. Raises ValueError."""
    result = shift = 0
    end = len(data)
    while at < end:
        byte = data[at]
        at += 1
        result |= (byte & 0x7F) << shift
        if byte < 0x80:
            return result & _MASK64, at
        shift += 7
        if shift >= 70:
            raise ValueError("varint longer than ten bytes")
    raise ValueError("varint cut off")


def to_int64(number: int) -> int:
    """Reinterpret an unsigned 64-bit `number` as signed."""
    return number - (1 << 64) if number >> 63 else number


def fields(data: bytes | memoryview) -> list[tuple[int, int, int, int]]:
    """Return (field, wire type, start, end) for each value in the message `data`.

    For a varint, `start` is the offset of its bytes; for a length-delimited value the offset of its
    content. Groups are skipped with their contents, since no etcd message has any. Raises
    ValueError for malformed data.
    """
    found: list[tuple[int, int, int, int]] = []
    groups: list[int] = []
    at = 0
    size = len(data)
    while at < size:
        key, at = read_varint(data, at)
        field, kind = key >> 3, key & 7
        start = at
        if kind == VARINT:
            _, at = read_varint(data, at)
        elif kind == BYTES:
            length, start = read_varint(data, at)
            at = start + length
        elif kind == FIXED64:
            at += 8
        elif kind == FIXED32:
            at += 4
        elif kind == GROUP:
            groups.append(field)
        elif kind != GROUP_END or not groups or groups.pop() != field:
            raise ValueError(f"wire type {kind} of field {field}")
        if at > size or not field:
            raise ValueError(f"field {field} is cut off")
        if not groups and kind != GROUP_END:
            found.append((field, kind, start, at))
    if groups:
        raise ValueError(f"field {groups[-1]} is a group without end")
    return found


def values(data: bytes) -> list[tuple[int, int | bytes]]:
    """Return (field, number or content) for the varints and length-delimited `fields`."""
    return [
        (field, read_varint(data, start)[0] if kind == VARINT else data[start:end])
        for field, kind, start, end in fields(data)
        if kind in (VARINT, BYTES)
    ]


def text_of(data: bytes) -> str:
    """Decode UTF-8; invalid bytes become surrogates."""
    return data.decode("utf-8", "surrogateescape")


def bytes_of(text: str) -> bytes:
    """The inverse of `text_of`."""
    return text.encode("utf-8", "surrogateescape")


def without_surrogates(text: str) -> str:
    """Replace surrogates with U+FFFD, as Go's JSON encoder does for invalid UTF-8."""
    if text.isascii():
        return text
    import re

    return re.sub(_SURROGATES, "\ufffd", text)
