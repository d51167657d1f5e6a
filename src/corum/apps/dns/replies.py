"""Answers encoded queries: at once from local data, or later from upstream servers.

A repeated question gets the cached bytes of its answer, until a service changes.
"""

from __future__ import annotations

import asyncio
from random import Random
from typing import TYPE_CHECKING, Final

from dns.rcode import REFUSED, SERVFAIL

from corum.apps.dns.answers import Question, Record, answer, zone_of
from corum.apps.dns.messages import (
    HEADER_BYTES,
    NotAnswered,
    cache_key_of,
    failure,
    question_of,
    read_query,
    reply,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dns.message import Message
    from dns.name import Name

    from corum.apps.dns.answers import Answer
    from corum.apps.dns.records import RecordSet
    from corum.apps.dns.upstream import Upstream

KEPT_MAX: Final = 4_096
"""Maximum number of cached UDP questions. The cache is cleared when it is full."""
ORDERS: Final = 8
"""Number of shuffled variants cached per answer and served in rotation."""
ROUNDS_MAX: Final = 3
"""Maximum rounds of upstream lookups for one answer."""


class Replies:
    """Answers queries in `zones` from `record_set`, and forwards others to `upstream`, if any."""

    def __init__(self, record_set: RecordSet, zones: Sequence[Name], upstream: Upstream) -> None:
        self.is_ready = False
        """Whether the records are loaded.

        Until then, queries for them fail, so that clients try another server.
        """
        self._record_set = record_set
        self._zones = zones
        self._upstream = upstream
        self._serial = 0
        self._rng = Random()
        self._turn = 0
        self._kept: dict[bytes, list[tuple[bytes, bytes]]] = {}

    def changed(self, serial: int) -> None:
        """Clear the cache and set the zones' serial number after the records have changed."""
        self._serial = serial
        self._kept.clear()

    def at_once(self, data: bytes, *, tcp: bool) -> bytes | None:
        """Return the reply, b"" to send none, or None if the caller must use `later`."""
        cache_key = None if tcp else cache_key_of(data)
        if cache_key is not None:
            orders = self._kept.get(cache_key[0])
            if orders is not None and len(orders) == ORDERS:
                self._turn += 1
                head, tail = orders[self._turn % ORDERS]
                return b"".join((data[:2], head, data[HEADER_BYTES : cache_key[1]], tail))
        try:
            query = read_query(data)
        except NotAnswered as refusal:
            return refusal.reply
        question = question_of(query)
        if zone_of(question.name, self._zones) is None:
            return None if self._upstream else failure(query, REFUSED)
        if not self.is_ready:
            return failure(query, SERVFAIL)
        found = answer(question, self._record_set, self._zones, self._serial, {})
        if found.wanted and self._upstream:
            return None
        response = self._written(query, found, tcp=tcp)
        if cache_key is not None:
            self._keep(
                cache_key[0],
                (response[2:HEADER_BYTES], response[cache_key[1] :]),
                len(found.answer),
            )
        return response

    def _written(self, query: Message, found: Answer, *, tcp: bool) -> bytes:
        return reply(query, found, recursive=bool(self._upstream), tcp=tcp, rng=self._rng)

    def _keep(self, cache_key: bytes, response: tuple[bytes, bytes], records: int) -> None:
        """Cache a response without its question, whose letter case differs between clients."""
        if len(self._kept) >= KEPT_MAX:
            self._kept.clear()
        if records > 1:
            self._kept.setdefault(cache_key, []).append(response)
        else:
            self._kept[cache_key] = [response] * ORDERS

    async def later(self, data: bytes, *, tcp: bool) -> bytes:
        """Ask upstream servers for the answer that `at_once` could not give."""
        query = read_query(data)
        question = question_of(query)
        if zone_of(question.name, self._zones) is None:
            return await self._upstream.relay(data, tcp=tcp) or failure(query)
        elsewhere: dict[Question, Sequence[Record] | None] = {}
        found = answer(question, self._record_set, self._zones, self._serial, elsewhere)
        for _ in range(ROUNDS_MAX):
            if not found.wanted:
                break
            response = await asyncio.gather(*map(self._upstream.records, found.wanted))
            elsewhere.update(zip(found.wanted, response, strict=True))
            found = answer(question, self._record_set, self._zones, self._serial, elsewhere)
        return self._written(query, found, tcp=tcp)
