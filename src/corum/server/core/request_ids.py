"""Generates request ids that are unique in the cluster, already encoded (peer-wire §5).

An id has 2 bytes of the member id, 5 bytes of the start time in Unix milliseconds, and a 1-byte
counter that overflows into the time. Ids increase, also across restarts.
"""

from __future__ import annotations

from typing import Final

from corum.pb.varints import varint

_LOW_BITS: Final = 7
_LOW_MASK: Final = (1 << _LOW_BITS) - 1
_LOW: Final = [bytes((n | 0x80,)) for n in range(1 << _LOW_BITS)]
"""The possible first bytes of an id's varint, with the continuation bit. The other bytes rarely
change."""

ID_AT: Final = 3
"""Offset of the id field in the encoded header."""


class RequestIds:
    """Generates request ids, each with its encoded `InternalRaftRequest.header`."""

    def __init__(self, member: int, now_ms: int) -> None:
        self._next = ((member & 0xFFFF) << 48) | ((now_ms & 0xFFFFFFFFFF) << 8)
        self._high = -1
        self._tail = b""
        self._head = b""

    def next(self) -> tuple[int, bytes]:
        """Return the next id and its encoded header field, `a2 06 len 08 varint(id)`."""
        self._next = request = (self._next + 1) & 0xFFFFFFFFFFFFFFFF or 1
        high = request >> _LOW_BITS
        if high != self._high:
            self._high = high
            self._tail = tail = varint(high)
            self._head = b"\xa2\x06" + bytes((2 + len(tail),)) + b"\x08"
        return request, b"%b%b%b" % (self._head, _LOW[request & _LOW_MASK], self._tail)
