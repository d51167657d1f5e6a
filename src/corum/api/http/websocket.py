"""Websockets, server side (RFC 6455): the handshake, frames in, frames out. Pure; it sends nothing.

No extensions, and of subprotocols only the one that carries a token. Words of refusals are Go's.
"""

from __future__ import annotations

import base64
import binascii
import struct
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from hashlib import sha1
from typing import Final, TypeAlias

from corum.api.http.rules import Answer, Headers, text_answer

_GUID: Final = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
_VERSION: Final = ("sec-websocket-version", "13")
_KEY_BYTES: Final = 16
MESSAGE_BYTES_MAX: Final = 8 << 20
"""Limit for a client's message, all fragments together: the limit of gRPC, in base64, and a
reserve."""

CONTINUED, TEXT, BINARY, CLOSE, PING, PONG = 0, 1, 2, 8, 9, 10
NORMAL, PROTOCOL_ERROR, TOO_BIG = 1000, 1002, 1009
_CONTROL_BYTES_MAX: Final = 125
_FINAL, _RESERVED, _OPCODE, _MASKED, _LENGTH = 0x80, 0x70, 0x0F, 0x80, 0x7F


class Broken(Exception):
    """The client sent invalid frames. Close the websocket with this code and text."""

    def __init__(self, code: int, text: str) -> None:
        super().__init__(text)
        self.code = code
        self.text = text


@dataclass(slots=True)
class Message:
    """A whole message, of text or not."""

    data: bytes


@dataclass(slots=True)
class Control:
    """PING, PONG or CLOSE (with the two bytes of its code, if any)."""

    opcode: int
    data: bytes


Event: TypeAlias = Message | Control


# ---- handshake


def is_upgrade(headers: Mapping[str, str]) -> bool:
    """Does a request (lower-case header names) ask for a websocket?"""
    return "upgrade" in headers and (
        "websocket" in _words(headers["upgrade"])
        and "upgrade" in _words(headers.get("connection", ""))
    )


def refusal(verb: str, headers: Mapping[str, str]) -> Answer | None:
    """The answer to a handshake that is none; None if it is one."""
    if verb != "GET":
        return text_answer(405, "Method Not Allowed", _VERSION)
    key = headers.get("sec-websocket-key", "")
    if headers.get("sec-websocket-version") != "13" or not _is_key(key):
        return text_answer(400, "Bad Request", _VERSION)
    return None


def accepted(headers: Mapping[str, str]) -> Headers:
    """The headers of the answer 101."""
    digest = sha1(headers["sec-websocket-key"].encode() + _GUID, usedforsecurity=False).digest()
    found = [
        ("Upgrade", "websocket"),
        ("Connection", "Upgrade"),
        ("Sec-WebSocket-Accept", base64.b64encode(digest).decode()),
    ]
    if _protocol(headers).startswith("Bearer"):
        found.append(("Sec-WebSocket-Protocol", "Bearer"))
    return tuple(found)


def authorization(headers: Mapping[str, str]) -> Mapping[str, str]:
    """Add the token from `Sec-WebSocket-Protocol: Bearer, <token>`, the only header that a browser
    can set."""
    scheme, comma, token = _protocol(headers).partition(",")
    if scheme != "Bearer" or not comma:
        return headers
    return {**headers, "authorization": f"Bearer {token.strip()}"}


def _protocol(headers: Mapping[str, str]) -> str:
    return headers.get("sec-websocket-protocol", "").strip()


def _words(text: str) -> list[str]:
    return [word.strip().lower() for word in text.split(",")]


def _is_key(key: str) -> bool:
    try:
        return len(base64.b64decode(key, validate=True)) == _KEY_BYTES
    except (binascii.Error, ValueError):
        return False


# ---- frames


def frame(opcode: int, data: bytes) -> bytes:
    """One whole message of ours; servers do not mask."""
    size = len(data)
    if size <= _CONTROL_BYTES_MAX:
        head = bytes((_FINAL | opcode, size))
    elif size < 1 << 16:
        head = struct.pack(">BBH", _FINAL | opcode, 126, size)
    else:
        head = struct.pack(">BBQ", _FINAL | opcode, 127, size)
    return head + data


def close(code: int, text: str = "") -> bytes:
    """The frame after which nothing follows."""
    return frame(CLOSE, struct.pack(">H", code) + text.encode()[: _CONTROL_BYTES_MAX - 2])


class Reader:
    """Puts the messages of one client together, however its bytes are cut."""

    __slots__ = ("_buffer", "_message", "_open")

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._message = bytearray()
        self._open = False
        """A message has begun, and its last fragment is still to come."""

    @property
    def held_bytes(self) -> int:
        """Bytes of incomplete messages."""
        return len(self._buffer) + len(self._message)

    def feed(self, data: bytes) -> Iterator[Event]:
        """The events completed by `data`. After raising Broken nothing more may be fed."""
        buffer = self._buffer
        buffer += data
        at = 0
        while (found := self._head(at)) is not None:
            start, size = found
            end = start + 4 + size
            if len(buffer) < end:
                break
            mask = bytes(buffer[start : start + 4])
            payload = _unmasked(bytes(buffer[start + 4 : end]), mask)
            event = self._take(buffer[at], payload)
            at = end
            if event is not None:
                yield event
        del buffer[:at]

    def _head(self, at: int) -> tuple[int, int] | None:
        """Where the mask of the frame at `at` begins, and its size; None: more is needed."""
        buffer = self._buffer
        if len(buffer) < at + 2:
            return None
        first, second = buffer[at], buffer[at + 1]
        size = second & _LENGTH
        self._check(first, second, size)
        more = {126: 2, 127: 8}.get(size, 0)
        start = at + 2 + more
        if len(buffer) < start:
            return None
        if more:
            size = int.from_bytes(buffer[at + 2 : start], "big")
        if len(self._message) + size > MESSAGE_BYTES_MAX:
            raise Broken(TOO_BIG, "message too big")
        return start, size

    def _check(self, first: int, second: int, size: int) -> None:
        opcode = first & _OPCODE
        if first & _RESERVED:
            raise Broken(PROTOCOL_ERROR, f"unexpected reserved bits {first & _RESERVED:#x}")
        if opcode in (CLOSE, PING, PONG):
            if size > _CONTROL_BYTES_MAX:
                raise Broken(PROTOCOL_ERROR, "control frame length > 125")
            if not first & _FINAL:
                raise Broken(PROTOCOL_ERROR, "control frame not final")
        elif opcode in (TEXT, BINARY):
            if self._open:
                raise Broken(PROTOCOL_ERROR, "message start before final message frame")
        elif opcode != CONTINUED:
            raise Broken(PROTOCOL_ERROR, f"unknown opcode {opcode}")
        elif not self._open:
            raise Broken(PROTOCOL_ERROR, "continuation after final message frame")
        if not second & _MASKED:
            raise Broken(PROTOCOL_ERROR, "incorrect mask flag")

    def _take(self, first: int, payload: bytes) -> Event | None:
        opcode = first & _OPCODE
        if opcode in (CLOSE, PING, PONG):
            return Control(opcode, _checked_close(payload) if opcode == CLOSE else payload)
        self._message += payload
        self._open = not first & _FINAL
        if self._open:
            return None
        message, self._message = bytes(self._message), bytearray()
        return Message(message)


def _unmasked(data: bytes, mask: bytes) -> bytes:
    size = len(data)
    whole = (mask * (size // 4 + 1))[:size]
    return (int.from_bytes(data, "big") ^ int.from_bytes(whole, "big")).to_bytes(size, "big")


def _checked_close(payload: bytes) -> bytes:
    """Its code, as two bytes; none is one, too."""
    if len(payload) < 2:
        return b""
    (code,) = struct.unpack(">H", payload[:2])
    if not (1000 <= code <= 1003 or 1007 <= code <= 1014 or 3000 <= code <= 4999):
        raise Broken(PROTOCOL_ERROR, "invalid close code")
    try:
        payload[2:].decode()
    except UnicodeDecodeError:
        raise Broken(PROTOCOL_ERROR, "invalid utf8 payload in close frame") from None
    return payload[:2]
