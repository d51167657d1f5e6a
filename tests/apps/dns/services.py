"""Services in a record set, and questions about them, without a socket."""

import json
from collections.abc import Mapping, Sequence
from typing import Any

import dns.name
import dns.rdatatype

from corum.apps.dns.answers import Answer, Question, Record, answer
from corum.apps.dns.records import RecordSet, path_of
from corum.client.results import KeyValue
from corum.recipes import Change

ROOT = "/skydns"
ZONES = ("skydns.local", "other.test", "10.in-addr.arpa")


def change(key: str, service: Any, lease: int = 0) -> Change:
    """A key that has got a value; None: it is gone."""
    service = service if isinstance(service, bytes | None) else json.dumps(service).encode()
    new = None if service is None else KeyValue(key.encode(), service, 1, 1, 1, lease)
    return Change(key.encode(), None, new)


def record_set_of(services: Mapping[str, Any]) -> RecordSet:
    """Services by their names."""
    record_set = RecordSet(ROOT)
    changes = [
        change(path_of(dns.name.from_text(name), ROOT), service)
        for name, service in services.items()
    ]
    assert record_set.apply(changes) == []
    return record_set


def zones() -> tuple[dns.name.Name, ...]:
    return tuple(map(dns.name.from_text, ZONES))


def ask(
    record_set: RecordSet,
    name: str,
    rdtype: str,
    elsewhere: Mapping[Question, Sequence[Record] | None] | None = None,
) -> Answer:
    question = Question(dns.name.from_text(name), dns.rdatatype.from_text(rdtype))
    return answer(question, record_set, zones(), 7, elsewhere or {})


def lines(records: Sequence[Record]) -> list[str]:
    """Records as lines of a zone file, without the parts that never change."""
    return [f"{one.name} {one.ttl_s} {one.data.rdtype.name} {one.data}" for one in records]
