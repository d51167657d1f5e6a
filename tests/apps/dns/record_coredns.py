"""Writes `coredns.json`: what CoreDNS answers about random services. By hand, never by a test.

    python record_coredns.py ETCD COREDNS_PORT

with a CoreDNS on 127.0.0.1 that serves these ZONES with `etcd { endpoint http://ETCD }`.
"""

import json
import random
import sys
from pathlib import Path
from typing import Any

import dns.message
import dns.query
import dns.rcode
import dns.rdatatype

import corum
from corum.client.requests import put

ZONES = ("skydns.local", "other.test")
LABELS = ("a", "b", "web", "x-y")
TYPES = ("A", "AAAA", "SRV", "TXT", "MX", "CNAME", "NS", "SOA", "DS")
WORLDS = 8


def some_name(rng: random.Random) -> str:
    labels = [rng.choice(LABELS) for _ in range(rng.randint(1, 3))]
    return ".".join([*labels, rng.choice(ZONES)])


def some_service(rng: random.Random) -> dict[str, Any]:
    hosts = [f"10.1.0.{rng.randint(1, 9)}", f"fd00::{rng.randint(1, 9)}", some_name(rng)]
    service: dict[str, Any] = {"host": rng.choice([*hosts, hosts[0], "out.side.example"])}
    if rng.random() < 0.15:
        service = {"text": rng.choice(["hello", "x" * 300])}
    for field, likely, value in (
        ("port", 0.5, rng.randint(1, 99)),
        ("priority", 0.3, rng.randint(0, 20)),
        ("weight", 0.3, rng.randint(0, 200)),
        ("ttl", 0.2, rng.randint(1, 999)),
        ("mail", 0.3, True),
        ("group", 0.1, "g1"),
    ):
        if rng.random() < likely:
            service[field] = value
    return service


def asked(port: int, name: str, rdtype: str) -> list[Any]:
    """(rcode, answer, additional), sorted."""
    query = dns.message.make_query(name, rdtype)
    reply = dns.query.tcp(query, "127.0.0.1", port=port, timeout=9, one_rr_per_rrset=True)
    answer, additional = (
        sorted(
            f"{one.name} {one.ttl} {dns.rdatatype.to_text(one.rdtype)} {one[0]}" for one in section
        )
        for section in (reply.answer, reply.additional)
    )
    return [dns.rcode.to_text(reply.rcode()), answer, additional]


def world(client: corum.Client, port: int, rng: random.Random) -> dict[str, Any]:
    services = {some_name(rng): some_service(rng) for _ in range(rng.randint(3, 14))}
    services |= {"n1.ns.dns.skydns.local": {"host": "10.1.0.53"}} if rng.random() < 0.5 else {}
    client.delete("/skydns/", prefix=True)
    keys = {
        "/skydns/" + "/".join(name.split(".")[::-1]): service for name, service in services.items()
    }
    client.txn([], [put(key, json.dumps(service)) for key, service in keys.items()])
    names = {*services, *ZONES, some_name(rng), f"*.{ZONES[0]}", f"any.web.{ZONES[1]}"}
    questions = [f"{name} {rdtype}" for name in sorted(names) for rdtype in TYPES]
    return {"services": services, "answers": {q: asked(port, *q.split()) for q in questions}}


if __name__ == "__main__":
    with corum.Client(sys.argv[1]) as client:
        worlds = [world(client, int(sys.argv[2]), random.Random(seed)) for seed in range(WORLDS)]
    lines = ",\n".join(json.dumps(one, separators=(",", ":")) for one in worlds)
    Path(__file__).with_name("coredns.json").write_text(f"[\n{lines}\n]\n")
