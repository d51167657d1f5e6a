"""Watch streams that are not read, beside one that is, on the same connection."""

from __future__ import annotations

import struct
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

import corum
from corum.common.values import MIB
from corum.pb import rpc

from .test_http2 import (
    DATA,
    END_HEADERS,
    HEADERS,
    RST_STREAM,
    WINDOW_UPDATE,
    Wire,
    request_block,
)

pytestmark = pytest.mark.slow

STREAMS = range(1, 400, 2)
READ = STREAMS[-1]
INTERNAL_ERROR = 2


@pytest.fixture
def endpoint() -> Iterator[str]:
    with corum.Member() as member, corum.Client(member.endpoint) as client:
        client.put("k", bytes(MIB))
        yield member.endpoint


@contextmanager
def connected(endpoint: str) -> Iterator[Wire]:
    wire = Wire(endpoint)
    with wire.socket:
        wire.socket.settimeout(60)
        wire.send(WINDOW_UPDATE, 0, 0, struct.pack(">I", 1 << 30))
        yield wire


@pytest.fixture
def wire(endpoint: str) -> Iterator[Wire]:
    with connected(endpoint) as wire:
        yield wire


def watch(wire: Wire, stream: int, watch_id: int, key: bytes = b"k") -> None:
    wire.send(HEADERS, END_HEADERS, stream, request_block(b"/etcdserverpb.Watch/Watch"))
    add_watch(wire, stream, watch_id, key)


def add_watch(wire: Wire, stream: int, watch_id: int, key: bytes) -> None:
    create = {"key": key, "start_revision": 1, "watch_id": watch_id}
    message = rpc.WatchRequest(create_request=create).SerializeToString()
    wire.send(DATA, 0, stream, struct.pack(">BI", 0, len(message)) + message)


def read(wire: Wire, streams: list[int]) -> list[int]:
    """Read the event on these streams. Returns the codes of the resets that arrive meanwhile."""
    for stream in streams:
        wire.send(WINDOW_UPDATE, 0, stream, struct.pack(">I", 2 * MIB))
    received: Counter[int] = Counter()
    resets: list[int] = []
    while any(received[stream] < MIB for stream in streams):
        kind, _, stream, payload = wire.next(DATA, RST_STREAM)
        if kind == RST_STREAM:
            assert stream not in streams
            resets.append(int.from_bytes(payload))
        received[stream] += len(payload)
    return resets


def test_unread_streams_over_the_bound_are_reset_and_the_read_one_goes_on(wire: Wire) -> None:
    for stream in STREAMS:
        watch(wire, stream, watch_id=stream)
    resets = read(wire, [READ])
    assert len(resets) > 64
    assert set(resets) == {INTERNAL_ERROR}


def test_unread_streams_with_the_same_event_count_once(wire: Wire) -> None:
    for stream in STREAMS:
        watch(wire, stream, watch_id=0)
    assert not read(wire, [READ])


def test_streams_that_are_read_get_more_than_the_bound_without_a_reset(wire: Wire) -> None:
    for stream in STREAMS:
        watch(wire, stream, watch_id=stream)
    assert not read(wire, list(STREAMS))


def test_streams_with_a_backlog_can_be_read_one_after_another(endpoint: str, wire: Wire) -> None:
    with corum.Client(endpoint) as client:
        for _ in range(60):
            client.put("small", bytes(20_000))
    for stream in STREAMS:
        watch(wire, stream, stream, b"small")
    assert not read(wire, [READ])
    assert not read(wire, [STREAMS[0]])


def test_a_client_that_pauses_all_its_watches_keeps_them(endpoint: str, wire: Wire) -> None:
    """A reset would help no other stream. Its lease renewals are never paused."""
    wire.send(HEADERS, END_HEADERS, 1, request_block(b"/etcdserverpb.Lease/LeaseKeepAlive"))
    paused = list(STREAMS[1:100])
    window_bytes = len(paused) * 65_535
    for stream in paused:
        watch(wire, stream, watch_id=0, key=b"live")
        window_bytes -= len(wire.next(DATA)[3])
    with corum.Client(endpoint) as client:
        client.put("live", bytes(100_000))
    while window_bytes:  # the socket is read, but no stream
        window_bytes -= len(wire.next(DATA)[3])
    for stream in paused:
        add_watch(wire, stream, stream, b"k")
    with connected(endpoint) as later:  # its resets show that the time for them has passed
        for stream in STREAMS:
            watch(later, stream, watch_id=stream)
        assert read(later, [READ])
    assert not read(wire, paused)
