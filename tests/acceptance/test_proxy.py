"""Proxy mode: an etcd that is no member and forwards."""

import pytest

from support.acceptance.commands import until_served

pytestmark = [pytest.mark.acceptance, pytest.mark.process]


def proxy(t, members, mode):
    listen = t.url()
    p = t.raw_etcd(
        [
            "-name",
            "proxy",
            "-data-dir",
            t.dir + "/proxy.etcd",
            "-proxy",
            mode,
            "-listen-client-urls",
            listen,
            "-initial-cluster",
            ",".join(f"{m.name}={m.peer_url}" for m in members),
        ],
        listen,
        name="proxy",
        ready=False,
    )
    until_served(lambda: p.get("/v2/keys/", timeout=2).status == 200, complaint="the proxy serves")
    return p


def test_forwards(t):
    """-proxy on: reads and writes are forwarded; it is no member."""
    m = t.etcd(name="infra0")
    p = proxy(t, [m], "on")
    t.curl('curl http://127.0.0.1:2379/v2/keys/message -XPUT -d value="Hello world"', p).expect(
        201,
        {
            "action": "set",
            "node": {
                "key": "/message",
                "value": "Hello world",
                "createdIndex": int,
                "modifiedIndex": int,
            },
        },
    )
    for s in (m, p):
        t.curl("curl http://127.0.0.1:2379/v2/keys/message", s).expect(200)
    t.run("etcdctl set /a 1", "1", api=2, server=p)
    t.curl("curl http://127.0.0.1:2379/v2/keys/message -XDELETE", p).expect(200)
    t.curl("curl http://127.0.0.1:2379/v2/keys/message", m).expect(404)
    t.check([x["name"] for x in p.members()] == ["infra0"], "the proxy must not be a member")


def test_readonly_501(t):
    """-proxy readonly: reads are forwarded, everything else gets 501."""
    m = t.etcd(name="infra0")
    t.curl("curl http://127.0.0.1:2379/v2/keys/foo -XPUT -d value=bar", m).expect(201)
    p = proxy(t, [m], "readonly")
    t.check(
        t.curl("curl http://127.0.0.1:2379/v2/keys/foo", p).json["node"]["value"] == "bar", "GET"
    )
    for line in ("-XPUT -d value=x", "-XPOST -d value=x", "-XDELETE"):
        r = t.curl("curl http://127.0.0.1:2379/v2/keys/foo " + line, p)
        t.check(r.status == 501, f"{line}: {r.status} {r.text}")
    t.check(
        t.curl("curl http://127.0.0.1:2379/v2/keys/foo", m).json["node"]["value"] == "bar",
        "unchanged",
    )


def test_forwards_watch(t):
    """a watch through the proxy."""
    m = t.etcd(name="infra0")
    p = proxy(t, [m], "on")
    w = t.wait_http("curl http://127.0.0.1:2379/v2/keys/foo?wait=true", p)
    t.curl("curl http://127.0.0.1:2379/v2/keys/foo -XPUT -d value=bar", m).expect(201)
    t.check(w.result().json["node"]["value"] == "bar", "event")


def test_survives_a_member(t):
    """one of three members down: the proxy uses the others, and stays a proxy."""
    ms = t.cluster(3)
    p = proxy(t, ms, "on")
    ms[0].kill()
    t.leader(ms[1:])
    until_served(
        lambda: (
            t.curl("curl http://127.0.0.1:2379/v2/keys/foo -XPUT -d value=bar", p).status
            in (200, 201)
        ),
        complaint="a write through the proxy",
    )
    t.check(
        sorted(x["name"] for x in ms[1].members()) == ["infra1", "infra2", "infra3"],
        "no change of roles",
    )
    t.check(p.alive(), "the proxy runs on")
