"""Checksums from the Rust extension, with slow Python fallbacks for when it is not built.

CRC-32C is Castagnoli's.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache

__all__ = ["crc32c", "crc32c_chain", "log_records"]


@cache
def _table() -> list[int]:
    """Build the lookup table for the reflected polynomial 0x82F63B78 (RFC 3720 §B.4)."""
    table: list[int] = []
    for number in range(256):
        value = number
        for _ in range(8):
            value = value >> 1 ^ (0x82F63B78 if value & 1 else 0)
        table.append(value)
    return table


def slow_crc32c(data: bytes, crc: int = 0, /) -> int:
    """Return the CRC-32C of `data`, continuing from the value `crc`; about 60 ns per byte."""
    table = _table()
    crc ^= 0xFFFFFFFF
    for byte in data:
        crc = table[(crc ^ byte) & 0xFF] ^ crc >> 8
    return crc ^ 0xFFFFFFFF


def slow_crc32c_chain(parts: Sequence[bytes], crc: int, /) -> list[int]:
    """Return the running CRC after each part."""
    values: list[int] = []
    for part in parts:
        crc = slow_crc32c(part, crc)
        values.append(crc)
    return values


def no_log_records(image: bytes, at: int, crc: int, /) -> tuple[bytes, bytes, int, int]:
    """Scan nothing, so that `records.decode` checks each record in Python instead."""
    return b"", b"", at, crc


try:
    from corum._transport import crc32c, crc32c_chain, log_records
except ImportError:
    crc32c, crc32c_chain, log_records = slow_crc32c, slow_crc32c_chain, no_log_records
