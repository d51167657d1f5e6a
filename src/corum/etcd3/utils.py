"""Helpers that programs use, above all to compute the ends of ranges."""

from collections.abc import Iterable, Iterator
from typing import SupportsIndex

from corum.client.requests import prefix_end, to_bytes
from corum.etcd3.events import Event
from corum.etcd3.watch import WatchResponse

__all__ = [
    "increment_last_byte", "lease_to_id", "prefix_range_end", "response_to_event_iterator",
    "to_bytes",
]  # fmt: skip

increment_last_byte = prefix_range_end = prefix_end


def lease_to_id(lease: SupportsIndex | None) -> int:
    return int(lease or 0)


def response_to_event_iterator(response_iterator: Iterable[WatchResponse]) -> Iterator[Event]:
    return (event for response in response_iterator for event in response.events)
