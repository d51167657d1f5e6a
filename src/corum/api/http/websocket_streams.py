"""Gateway streams over websockets: a text frame in is a JSON message, a text frame out an answer.

As etcd's gateway does it for browsers, which cannot read an answer while they still send: every
streaming call (watches, renewals of leases) may be opened by a websocket handshake at its path.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from corum import errors
from corum._transport import Transport
from corum.api.grpc.dispatch import Calls
from corum.api.http import gateway, websocket
from corum.api.http.bodies import check_json
from corum.pb.methods import Method
from corum.server.callers import HTTP_CONNECTION
from corum.server.services.interface import Services
from corum.values import KIB, MIB
from corum.versions import Emulated

HELD_MAX: Final = 64 * MIB
"""Limit for the unfinished messages of all clients together. Beyond it, a client that sends more is
disconnected,"""
SPARED_BYTES: Final = 64 * KIB
"""unless its own unfinished message is no longer than this."""


class Sockets:
    """All open websockets. If a client does not read its answers, its requests are read up to the
    transport's limit (1 MiB)."""

    def __init__(
        self, services: Services, calls: Calls, transport: Transport, emulated: Emulated
    ) -> None:
        self._calls = calls
        self._out = services.out
        self._config = services.config
        self._transport = transport
        self.emulated = emulated
        self._open: dict[int, Socket] = {}
        self._held_bytes = 0

    def open(self, call: int, method: Method, headers: Mapping[str, str], peer: object) -> None:
        """Answer a handshake that is none to refuse, and begin the RPC."""
        socket = self._open[call] = Socket(self, call, method)
        self._transport.http_start(call, 101, websocket.accepted(headers))
        self._out.converters[call] = socket
        metadata = gateway.metadata(websocket.authorization(headers))
        index = self._calls.index[method.path]
        self._calls.open_stream(call, index, (*metadata, HTTP_CONNECTION, peer, None))

    def chunk(self, call: int, data: bytes) -> bool:
        """See `Router.http_chunk`."""
        socket = self._open.get(call)
        if socket is None:
            return False
        try:
            socket.received(data)
            self._count(socket)
        except websocket.Broken as broken:
            self._close(call, websocket.close(broken.code, broken.text))
        else:
            if socket.blocked:
                socket.owed += len(data)
            else:
                self._transport.consume(call, len(data))
        return True

    def writable(self, call: int) -> None:
        """The client takes answers again: so may it send."""
        socket = self._open.get(call)
        if socket is not None:
            owed, socket.owed, socket.blocked = socket.owed, 0, False
            self._transport.consume(call, owed)

    def closed(self, call: int) -> None:
        """The client is gone."""
        self._forget(call)

    def _forget(self, call: int) -> None:
        socket = self._open.pop(call, None)
        if socket is not None:
            self._held_bytes -= socket.counted_bytes

    def _count(self, socket: Socket) -> None:
        """Raises Broken when unfinished messages take too much."""
        if socket.is_over:
            return
        held = socket.held_bytes
        self._held_bytes += held - socket.counted_bytes
        socket.counted_bytes = held
        if self._held_bytes > HELD_MAX and held > SPARED_BYTES:
            raise websocket.Broken(websocket.TOO_BIG, "too many unfinished messages")

    # ---- for one of them

    def weigh(self, data: bytes) -> None:
        """Raises EtcdError for JSON that would take long to read."""
        config = self._config
        check_json(data, config.message_bytes_max, config.txn_ops_max)

    def message(self, call: int, message: bytes) -> None:
        """A request of the stream."""
        self._calls.stream_message(call, message)

    def send(self, call: int, opcode: int, data: bytes) -> bool:
        """A frame; True when the client does not keep up."""
        return self._transport.http_send(call, websocket.frame(opcode, data))

    def end(self, call: int) -> None:
        """The RPC is over: nothing more follows."""
        self._forget(call)
        self._transport.http_send(call, websocket.close(websocket.NORMAL))
        self._transport.http_finish(call)

    def refuse(self, call: int, text: bytes) -> None:
        """The client's data cannot be read, so the stream ends."""
        self.send(call, websocket.TEXT, text)
        self._close(call, websocket.close(websocket.NORMAL))

    def answer_close(self, call: int, code: bytes) -> None:
        """The client closes: it gets its code back."""
        self._close(call, websocket.frame(websocket.CLOSE, code))

    def _close(self, call: int, last: bytes) -> None:
        self._forget(call)
        self._out.converters.pop(call, None)
        self._transport.http_send(call, last)
        self._transport.http_finish(call)
        self._calls.hang_up(call)


class Socket:
    """One call of a client, which receives its handler's answers."""

    __slots__ = (
        "_call", "_method", "_reader", "_sockets", "blocked", "counted_bytes", "is_over", "owed"
    )  # fmt: skip

    def __init__(self, sockets: Sockets, call: int, method: Method) -> None:
        self._sockets = sockets
        self._call = call
        self._method = method
        self._reader = websocket.Reader()
        self.blocked = False
        self.counted_bytes = 0
        """Bytes of unfinished messages, as `Sockets` has counted them."""
        self.owed = 0
        """Bytes that were taken from a client which does not keep up."""
        self.is_over = False

    @property
    def held_bytes(self) -> int:
        """See `websocket.Reader`."""
        return self._reader.held_bytes

    def received(self, data: bytes) -> None:
        """Raises Broken."""
        for event in self._reader.feed(data):
            if isinstance(event, websocket.Message):
                self._message(event.data)
            elif event.opcode == websocket.PING:
                self.blocked |= self._sockets.send(self._call, websocket.PONG, event.data)
            elif event.opcode == websocket.CLOSE:
                self.is_over = True
                self._sockets.answer_close(self._call, event.data)
            if self.is_over:
                return

    def _message(self, data: bytes) -> None:
        messages: list[bytes] = []
        broken: errors.EtcdError | None
        try:
            self._sockets.weigh(data)
            messages, broken = gateway.decode_stream(self._method, data)
        except errors.EtcdError as error:
            broken = error
        if broken is not None:
            self.is_over = True
            answer = gateway.failure(errors.UNKNOWN, broken.text, self._sockets.emulated)
            self._sockets.refuse(self._call, answer.body)
            return
        for message in messages:
            self._sockets.message(self._call, message)

    def reply(self, message: bytes) -> None:
        """See `outbox.Converter`."""
        self.send(message)
        self.fail(0, "")

    def send(self, message: bytes) -> bool:
        """See `outbox.Converter`."""
        line = gateway.encode_result(self._method, message)
        over = self._sockets.send(self._call, websocket.TEXT, line.rstrip(b"\n"))
        self.blocked |= over
        return over

    def fail(self, code: int, text: str) -> None:
        """See `outbox.Converter`."""
        self.is_over = True
        if code:
            line = gateway.encode_failure(code, text, self._sockets.emulated)
            self._sockets.send(self._call, websocket.TEXT, line.rstrip(b"\n"))
        self._sockets.end(self._call)
