"""Shared by both runtimes: limits, channel settings, and the parts of a stream that never wait."""

from __future__ import annotations

from corum._transport import Channel, ChannelSettings, ClientTls, RpcError, Transport
from corum.client.options import Options
from corum.common.hints import TYPE_CHECKING, Any, Protocol

if TYPE_CHECKING:
    from typing import TypedDict, Unpack

    class Routing(TypedDict, total=False):
        """Arguments of `ChannelSettings` that `Options` lacks."""

        authority: str | None
        uses_proxy: bool


PENDING_BYTES_MAX = 64 * 1024 * 1024  # a stream with more unread data is cancelled
PATIENT_BYTES_MAX = 4 * 1024 * 1024  # polling pauses when a download has more unread data
POLL_EVENTS_MAX = 1024
WAITING_S = 0.1  # interval of a call's `waiting` function, as in `Channel.unary`
BACKOFF_MAX_MS = 1_000  # longest delay between reconnection attempts


def channel_settings(
    options: Options, *, keeps_files: bool = False, **routing: Unpack[Routing]
) -> ChannelSettings:
    tls = None
    if options.tls is not None:
        tls = ClientTls(
            ca_file=options.tls.ca_file,
            cert_file=options.tls.cert_file,
            key_file=options.tls.key_file,
            server_name=options.tls.server_name,
            skip_verify=options.tls.skip_verify,
            keeps_files=keeps_files,
        )
    return ChannelSettings(
        tls=tls,
        recv_max_bytes=options.recv_max_bytes,
        connect_timeout_ms=max(1, int(options.dial_timeout_s * 1000)),
        backoff_max_ms=BACKOFF_MAX_MS,
        connects_early=len(options.endpoints) == 1,
        keepalive_time_ms=int(options.keepalive_s * 1000),
        keepalive_timeout_ms=int(options.keepalive_timeout_s * 1000),
        **routing,
    )


class Sink(Protocol):
    """Receives the events of a stream at once, on the event loop or the pump's thread."""

    def received(self, stream: Any, message: bytes) -> None: ...

    def ended(self, stream: Any, error: RpcError | None) -> None: ...


class StreamState:
    """A streaming call to the endpoint at `index`. Each runtime adds the methods that wait."""

    __slots__ = (
        "_call",
        "_channel",
        "_end",
        "_mailbox",
        "_network",
        "_sink",
        "_transport",
        "has_events",
        "index",
        "is_over",
        "pending_bytes",
        "token",
        "was_answered",
    )  # fmt: skip

    def __init__(
        self,
        network: Any,
        transport: Transport,
        channel: Channel,
        call: int,
        sink: Sink | None,
        mailbox: Any,
    ) -> None:
        self._network = network
        self._transport = transport
        self._channel = channel  # keeps the channel open
        self._call = call
        self._sink = sink
        self._mailbox = mailbox
        self._end: RpcError | None = None
        self.is_over = False
        self.was_answered = False
        self.has_events = False  # since `Health` has last looked
        self.index = -1
        self.token: str | None = None
        self.pending_bytes = 0

    def post(self, message: bytes) -> None:
        """Like `send`, for callers that cannot wait."""
        self._transport.stream_send(self._call, message)

    def cancel(self) -> None:
        """Cancel the call; waiting callers get RpcError 1."""
        self._network.forget(self._call)
        self._transport.cancel(self._call)
        self.ended(RpcError(1, "canceled"))

    def _taken(self, message: bytes | None) -> bytes | None:
        """Return a message that was taken from the mailbox. At the end, raise the error if any."""
        if message is not None:
            self.pending_bytes -= len(message)
            return message
        self._mailbox.put(None)  # later reads must see the end too
        if self._end is not None:
            raise self._end
        return None

    # Called by the network -------------------------------------------------------------------

    def received(self, message: bytes) -> int:
        """Queue a message and return the number of unread bytes."""
        self.was_answered = True
        if self._sink is not None:
            self._sink.received(self, message)
            return 0
        self.pending_bytes += len(message)
        self._mailbox.put(message)
        return self.pending_bytes

    def ended(self, error: RpcError | None) -> None:
        if self.is_over:
            return
        self._end = error
        self.is_over = True
        self._mailbox.put(None)
        if self._sink is not None:
            self._sink.ended(self, error)

    def overflowed(self) -> None:
        # Set the error before cancelling, because a stream keeps only its first error.
        self.ended(RpcError(14, "the stream was cancelled because its responses were not read"))
        self.cancel()
