"""Reads the fields of a message in place, for the decoders of the busiest messages.

Compiled, this takes a fraction of the time of protobuf's wrapper objects, and copies a value once
instead of three times. It accepts only what every protobuf library reads in the same way. For any
other input it raises `Unusual`, and the caller leaves the whole message to protobuf.
"""

from __future__ import annotations

from typing import Final

_SHIFT_MAX: Final = 63


class Unusual(Exception):
    """The message is malformed, or is not encoded in the usual way."""


class Scanner:
    """Steps through the fields of the message in `data[at:end]`."""

    __slots__ = ("_data", "_end", "at", "number")

    def __init__(self, data: bytes, at: int, end: int) -> None:
        self._data = data
        self._end = end
        self.at = at
        """The offset after the current field."""
        self.number = 0
        """The value of the current field if it is a varint, otherwise its length."""

    def advance(self) -> int:
        """Move to the next field and return its tag, or 0 at the end. Raises Unusual."""
        if self.at == self._end:
            return 0
        tag = self._varint()
        self.number = self._varint()
        if tag & 7 == 2:
            self.at += self.number
        elif tag & 7 or not tag:
            raise Unusual
        if self.at > self._end:
            raise Unusual
        return tag

    def content(self) -> bytes:
        """Return the bytes of the current length-delimited field."""
        return self._data[self.at - self.number : self.at]

    def inner(self) -> Scanner:
        """Return a scanner of the message in the current length-delimited field."""
        return Scanner(self._data, self.at - self.number, self.at)

    def rest(self) -> bytes:
        """Return the bytes after the current field."""
        return self._data[self.at : self._end]

    def signed(self) -> int:
        """Return the current varint as an int64."""
        number = self.number
        return number - (1 << 64) if number >> _SHIFT_MAX else number

    def enum(self) -> int:
        """Return the current varint as an enum value. Libraries truncate large ones."""
        if self.number > 127:
            raise Unusual
        return self.number

    def _varint(self) -> int:
        data, at = self._data, self.at
        number = shift = 0
        while at < self._end:
            byte = data[at]
            at += 1
            if byte < 128:
                self.at = at
                if not shift:
                    return byte
                if not byte or (shift == _SHIFT_MAX and byte > 1):  # padded, or beyond 64 bits
                    break
                return number | byte << shift
            if shift == _SHIFT_MAX:
                break
            number |= (byte & 127) << shift
            shift += 7
        raise Unusual
