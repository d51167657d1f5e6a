"""Table-driven varint encoding, for the hot paths of log and store.

`wire.varint` precomputes only 2,048 numbers, which suits short-lived commands. A member can afford
1.5 MB of tables: everything below 2**28 is one or two look-ups (0.1 us, not 0.3).
"""

from __future__ import annotations

from typing import Final

from corum.pb import wire

_CONTINUED: Final = [bytes((n | 128,)) for n in range(128)]
_ONE: Final = [bytes((n,)) for n in range(128)]
VARINTS: Final = _ONE + [low + high for high in _ONE[1:] for low in _CONTINUED]
"""Varints of 0..16383 by number."""
PAIRS: Final = [low + high for high in _CONTINUED for low in _CONTINUED]
"""The encoded low 14 bits of a longer number: two bytes, both with the continuation bit set."""

_MASK64: Final = (1 << 64) - 1


def varint(number: int) -> bytes:
    """Base-128 bytes of `number` < 2**64; a negative one as its 64-bit two's complement."""
    if 0 <= number < 16384:
        return VARINTS[number]
    if 0 < number < 1 << 28:
        return PAIRS[number & 16383] + VARINTS[number >> 14]
    number &= _MASK64
    return PAIRS[number & 16383] + varint(number >> 14)


def bytes_field(number: int, data: bytes) -> bytes:
    """Like `wire.bytes_field`, but faster."""
    return varint(number << 3 | 2) + varint(len(data)) + data


def read_varint(data: bytes, at: int) -> tuple[int, int]:
    """Like `wire.read_varint`, but faster for tags and lengths of one or two bytes."""
    if at + 1 < len(data):
        low, high = data[at], data[at + 1]
        if low < 128:
            return low, at + 1
        if high < 128:
            return low & 127 | high << 7, at + 2
    return wire.read_varint(data, at)
