"""The RESTful interface of the gRPC gateway (/v3/...): the operations of the walk-through,
as its API description defines them."""

import base64
import json
import socket

import pytest

from support.acceptance.expect import Fail, Opt, Re

pytestmark = [pytest.mark.acceptance, pytest.mark.process]
NUM = Re(r"^\d+$")
HEADER = {"cluster_id": NUM, "member_id": NUM, "revision": NUM, "raft_term": NUM}
HERE = "004 RESTful"


def b64(text):
    return base64.b64encode(text.encode()).decode()


def put(t, key, value, **kw):
    return t.post("/v3/kv/put", dict({"key": b64(key), "value": b64(value)}, **kw))


def test_put_range(t):
    """POST /v3/kv/put and /v3/kv/range."""
    t.etcd()
    put(t, "foo", "bar").expect(200, {"header": dict(HEADER, revision="2")}, ("Content-Type",))
    put(t, "foo", "bar2", prev_kv=True).expect(
        200,
        {
            "header": dict(HEADER, revision="3"),
            "prev_kv": {
                "key": b64("foo"),
                "value": b64("bar"),
                "create_revision": "2",
                "mod_revision": "2",
                "version": "1",
            },
        },
    )
    t.post("/v3/kv/range", {"key": b64("foo")}).expect(
        200,
        {
            "header": HEADER,
            "count": "1",
            "kvs": [
                {
                    "key": b64("foo"),
                    "value": b64("bar2"),
                    "create_revision": "2",
                    "mod_revision": "3",
                    "version": "2",
                }
            ],
        },
    )
    t.post("/v3/kv/range", {"key": b64("foo"), "revision": "2"}).expect(
        200,
        {
            "header": HEADER,
            "count": "1",
            "kvs": [
                {
                    "key": b64("foo"),
                    "value": b64("bar"),
                    "create_revision": "2",
                    "mod_revision": "2",
                    "version": "1",
                }
            ],
        },
    )
    t.post("/v3/kv/range", {"key": b64("none")}).expect(200, {"header": HEADER})


def test_prefix_and_delete(t):
    """POST /v3/kv/range over a prefix with limit and keys_only; /v3/kv/deleterange."""
    t.etcd()
    for k in ("foo", "foo1", "foo2", "zoo"):
        put(t, k, "x").expect(200)
    end = b64("fop")
    r = t.post(
        "/v3/kv/range", {"key": b64("foo"), "range_end": end, "limit": "2", "keys_only": True}
    ).json
    t.check(
        ([k["key"] for k in r["kvs"]], r["count"], r["more"])
        == ([b64("foo"), b64("foo1")], "3", True),
        str(r),
    )
    t.post("/v3/kv/deleterange", {"key": b64("foo"), "range_end": end}).expect(
        200, {"header": HEADER, "deleted": "3"}
    )
    t.check(
        t.post("/v3/kv/range", {"key": "AA==", "range_end": "AA=="}).json["count"] == "1",
        "only zoo is left",
    )


def test_txn(t):
    """POST /v3/kv/txn: compare, success, failure."""
    t.etcd()
    body = {
        "compare": [
            {"key": b64("lock"), "target": "CREATE", "result": "EQUAL", "create_revision": "0"}
        ],
        "success": [{"request_put": {"key": b64("lock"), "value": b64("me")}}],
        "failure": [{"request_range": {"key": b64("lock")}}],
    }
    t.post("/v3/kv/txn", body).expect(
        200,
        {
            "header": HEADER,
            "succeeded": True,
            "responses": [{"response_put": {"header": {"revision": NUM}}}],
        },
    )
    r = t.post("/v3/kv/txn", body).json
    t.check("succeeded" not in r or r["succeeded"] is False, str(r))
    t.check(r["responses"][0]["response_range"]["kvs"][0]["value"] == b64("me"), str(r))


def test_compaction(t):
    """POST /v3/kv/compaction; an old revision then gives an error."""
    t.etcd()
    for n in range(4):
        put(t, "foo", f"v{n}")
    t.post("/v3/kv/compaction", {"revision": "4"}).expect(200, {"header": HEADER})
    r = t.post("/v3/kv/range", {"key": b64("foo"), "revision": "2"})
    t.check(
        r.status == 400
        and "required revision has been compacted" in r.json["message"]
        and r.json["code"] == 11,
        f"{r.status} {r.text}",
    )


def test_lease(t):
    """POST /v3/lease/grant, /v3/lease/keepalive, /v3/lease/timetolive, /v3/lease/revoke."""
    t.etcd()
    r = t.post("/v3/lease/grant", {"TTL": "60"})
    r.expect(200, {"header": HEADER, "ID": NUM, "TTL": "60"})
    i = r.json["ID"]
    put(t, "foo", "bar", lease=i).expect(200)
    r = t.post("/v3/lease/keepalive", {"ID": i})
    t.check(
        r.status == 200 and json.loads(r.text.strip().split("\n")[0])["result"]["TTL"] == "60",
        r.text,
    )
    t.post("/v3/lease/timetolive", {"ID": i, "keys": True}).expect(
        200, {"header": HEADER, "ID": i, "TTL": NUM, "grantedTTL": "60", "keys": [b64("foo")]}
    )
    t.post("/v3/lease/revoke", {"ID": i}).expect(200, {"header": HEADER})
    t.check(
        "kvs" not in t.post("/v3/kv/range", {"key": b64("foo")}).json,
        "the key is gone with its lease",
    )


def test_watch(t):
    """POST /v3/watch: a stream of JSON results."""
    s = t.etcd()
    body = json.dumps({"create_request": {"key": b64("foo")}})
    c = socket.create_connection(("127.0.0.1", s.client_port), 8)
    t.closers.append(c.close)
    c.sendall(
        f"POST /v3/watch HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
    )
    f = c.makefile("rb")
    t.closers.append(f.close)

    def result():
        while True:
            line = f.readline()
            if not line:
                raise Fail("the watch stream ended")
            if line.startswith(b"{"):
                return json.loads(line)["result"]

    t.check(result()["created"] is True, "the first message says that the watch exists")
    put(t, "foo", "bar")
    e = result()["events"]
    t.check(
        len(e) == 1 and e[0].get("type", "PUT") == "PUT" and e[0]["kv"]["value"] == b64("bar"),
        str(e),
    )
    t.post("/v3/kv/deleterange", {"key": b64("foo")})
    e = result()["events"]
    t.check(e[0]["type"] == "DELETE" and e[0]["kv"]["key"] == b64("foo"), str(e))


def test_cluster(t):
    """POST /v3/cluster/member/list and /v3/maintenance/status."""
    s = t.etcd(name="infra1")
    r = t.post("/v3/cluster/member/list", {})
    r.expect(
        200,
        {
            "header": dict(HEADER, revision=Opt(NUM)),
            "members": [
                {
                    "ID": NUM,
                    "name": "infra1",
                    "peerURLs": [s.peer_url],
                    "clientURLs": [s.client_url],
                }
            ],
        },
    )
    m = r.json["members"][0]["ID"]
    r = t.post("/v3/maintenance/status", {}).json
    t.check(
        r["leader"] == m
        and r["version"] == s.version()["etcdserver"]
        and int(r["raftTerm"]) >= 1
        and int(r["dbSize"]) > 0
        and int(r["raftIndex"]) > 0,
        str(r),
    )


def test_auth(t):
    """POST /v3/auth/...: users, roles, enable; a token from /v3/auth/authenticate in the
    Authorization header."""
    t.etcd()
    for path, body in (
        ("role/add", {"name": "root"}),
        ("user/add", {"name": "root", "password": "123456"}),
        ("user/grant", {"user": "root", "role": "root"}),
        ("role/add", {"name": "usr"}),
        (
            "role/grant",
            {"name": "usr", "perm": {"permType": "READ", "key": b64("/"), "range_end": b64("0")}},
        ),
        ("user/add", {"name": "usr", "password": "123456"}),
        ("user/grant", {"user": "usr", "role": "usr"}),
        ("enable", {}),
    ):
        t.post("/v3/auth/" + path, body).expect(200)
    t.check(put(t, "/foo", "bar").status == 400, "without a token")
    token = {}
    for u in ("root", "usr"):
        r = t.post("/v3/auth/authenticate", {"name": u, "password": "123456"})
        r.expect(200, {"header": HEADER, "token": str})
        token[u] = {"Authorization": r.json["token"]}
    body = {"key": b64("/foo"), "value": b64("bar")}
    t.post("/v3/kv/put", body, headers=token["root"]).expect(200)
    t.check(
        t.post("/v3/kv/range", {"key": b64("/foo")}, headers=token["usr"]).json["count"] == "1",
        "usr may read",
    )
    r = t.post("/v3/kv/put", body, headers=token["usr"])
    t.check(
        r.status == 403 and "permission denied" in r.text, f"usr may not write: {r.status} {r.text}"
    )
