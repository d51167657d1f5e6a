"""Blocking HTTP requests, for use during bootstrap before the loop runs."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from typing import Final

from corum import _transport
from corum.common.values import value

TIMEOUT_MS: Final = 5_000
POLL_MS: Final = 1_000


@value
class Answer:
    """A whole answer; header names in lower case."""

    status: int
    headers: dict[str, str]
    body: bytes


class _Collecting:
    """A response that is still being received."""

    def __init__(self) -> None:
        self.status = 0
        self.headers: dict[str, str] = {}
        self.parts: list[bytes] = []


def ask(
    transport: _transport.Transport,
    verb: str,
    url: str,
    target: str,
    body: bytes = b"",
    headers: Sequence[tuple[str, str]] = (),
    timeout_ms: int = TIMEOUT_MS,
    tls: _transport.ClientTls | None = None,
    local_address: str | None = None,
) -> Answer | None:
    """Send one request and return its response, or None if there was none.

    The transport must not be used for anything else. A `timeout_ms` of 0 disables the timeout.
    """
    asked = ask_all(transport, verb, [url], target, body, headers, timeout_ms, tls, local_address)
    return next(asked, (0, None))[1]


def ask_all(
    transport: _transport.Transport,
    verb: str,
    urls: Sequence[str],
    target: str,
    body: bytes = b"",
    headers: Sequence[tuple[str, str]] = (),
    timeout_ms: int = TIMEOUT_MS,
    tls: _transport.ClientTls | None = None,
    local_address: str | None = None,
) -> Iterator[tuple[int, Answer]]:
    """Send a request to all URLs in parallel. Yield (index in `urls`, response) as each arrives."""
    calls: dict[int, tuple[int, _Collecting]] = {}
    # A channel closes with its last reference, so all are kept until the answers are in.
    channels = [
        transport.connect(url, _transport.ChannelSettings(tls=tls, local_address=local_address))
        for url in urls
    ]
    for place, channel in enumerate(channels):
        call = channel.http_request(verb, target, headers, body, timeout_ms)
        calls[call] = place, _Collecting()
    until = time.monotonic() + timeout_ms / 1_000 + 1
    while calls and (not timeout_ms or time.monotonic() < until):
        for event in transport.poll(POLL_MS, 64):
            place, found = calls.get(event[1], (0, None))
            if found is None:
                continue
            if event[0] == _transport.RESPONSE_HEAD:
                found.status = event[2]
                found.headers = {name.lower(): text for name, text in event[3]}
            elif event[0] == _transport.RESPONSE_CHUNK:
                transport.consume(event[1], len(event[2]))
                found.parts.append(event[2])
            elif event[0] == _transport.RESPONSE_END:
                del calls[event[1]]
                if event[2] == 0:
                    yield place, Answer(found.status, found.headers, b"".join(found.parts))
