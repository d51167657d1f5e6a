"""The Go client programs, request by request, over gRPC."""

import pytest

from support.acceptance.commands import wait_until
from support.acceptance.grpcmini import RPCError, Timeout, prefix_end

pytestmark = [pytest.mark.acceptance, pytest.mark.process]


def kv(key, value, create, mod, version, lease=0):
    return {
        "key": key.encode(),
        "value": value.encode(),
        "create_revision": create,
        "mod_revision": mod,
        "version": version,
        "lease": lease,
    }


def test_kv_put_get_delete(t):
    """Put, Put WithPrevKV, Get, Get WithPrefix, Delete WithPrevKV."""
    g = t.etcd().grpc()
    r = g.call("put", key="/cron/jobs/job1", value="JOB1")
    t.check(
        r["header"]["revision"] == 2
        and r["header"]["cluster_id"]
        and r["header"]["member_id"]
        and r["header"]["raft_term"],
        str(r),
    )
    r = g.call("put", key="/cron/jobs/job2", value="JOB2", prev_kv=True)
    t.check(r["prev_kv"] is None, f"a new key has no previous value: {r}")
    r = g.call("put", key="/cron/jobs/job2", value="JOB2b", prev_kv=True)
    t.check(r["prev_kv"] == kv("/cron/jobs/job2", "JOB2", 3, 3, 1), str(r))
    r = g.call("range", key="/cron/jobs/job1")
    t.check((r["count"], r["kvs"]) == (1, [kv("/cron/jobs/job1", "JOB1", 2, 2, 1)]), str(r))
    r = g.call("range", key="/cron/jobs/", range_end=prefix_end("/cron/jobs/"))
    t.check(
        (r["count"], r["kvs"])
        == (2, [kv("/cron/jobs/job1", "JOB1", 2, 2, 1), kv("/cron/jobs/job2", "JOB2b", 3, 4, 2)]),
        str(r),
    )
    r = g.call("delete", key="/cron/jobs/job2", prev_kv=True)
    t.check((r["deleted"], r["prev_kvs"]) == (1, [kv("/cron/jobs/job2", "JOB2b", 3, 4, 2)]), str(r))


def test_kv_options(t):
    """WithCountOnly; WithFromKey with WithLimit; Delete WithPrefix and WithFromKey."""
    g = t.etcd().grpc()
    for n in range(1, 6):
        g.call("put", key=f"/k/{n}", value="v")
    r = g.call("range", key="/k/", range_end=prefix_end("/k/"), count_only=True)
    t.check((r["count"], r["kvs"]) == (5, []), str(r))
    r = g.call("range", key="/k/3", range_end=b"\0", limit=2)
    t.check(
        ([k["key"] for k in r["kvs"]], r["count"], r["more"]) == ([b"/k/3", b"/k/4"], 3, 1), str(r)
    )
    t.check(g.call("delete", key="/k/4", range_end=b"\0")["deleted"] == 2, "WithFromKey")
    t.check(g.call("delete", key="/k/", range_end=prefix_end("/k/"))["deleted"] == 3, "WithPrefix")


def test_kv_op(t):
    """OpPut and OpGet through Do: created, so CreateRevision = ModRevision."""
    g = t.etcd().grpc()
    rev = g.call("put", key="/cron/jobs/job3", value="JOB3")["header"]["revision"]
    t.check(g.call("range", key="/cron/jobs/job8")["kvs"] == [], "job8 does not exist yet")
    g.call("put", key="/cron/jobs/job8", value="JOB8")
    k = g.call("range", key="/cron/jobs/job8")["kvs"][0]
    t.check(k["mod_revision"] == k["create_revision"] == rev + 1 and k["value"] == b"JOB8", str(k))


def test_lease_keep_alive(t):
    """Grant 600; KeepAlive answers again and again with the full TTL; Put WithLease."""
    g = t.etcd().grpc()
    r = g.call("grant", ttl=600)
    i = r["id"]
    t.check(i and r["ttl"] == 600, str(r))
    ka = g.open("keepalive")
    for _ in range(3):
        g.send(ka, {"id": i})
        r = g.recv(ka)
        t.check((r["id"], r["ttl"]) == (i, 600), str(r))
    r = g.call("put", key="/cron/lock/job1", value="", lease=i)
    t.check(r["header"]["revision"] == 2, str(r))
    t.check(
        g.call("range", key="/cron/lock/job1")["kvs"][0]["lease"] == i, "the key carries the lease"
    )
    r = g.call("timetolive", id=i, keys=True)
    t.check(
        (r["granted_ttl"], r["keys"]) == (600, [b"/cron/lock/job1"]) and 500 <= r["ttl"] <= 600,
        str(r),
    )


@pytest.mark.long
def test_lease_expiry(t):
    """without renewal the lease ends and takes its keys; one keep-alive serves all its keys."""
    g = t.etcd().grpc()
    b = g.call("grant", ttl=10)["id"]
    for n in range(3):
        g.call("put", key=f"b{n}", value="", lease=b)
    a = g.call("grant", ttl=10)["id"]  # without renewals, b would end first
    for n in range(3):
        g.call("put", key=f"a{n}", value="", lease=a)
    ka = g.open("keepalive")

    def renew_b_and_look():
        g.send(ka, {"id": b})
        g.recv(ka)
        return g.call("range", key="a", range_end="b", count_only=True)["count"] == 0

    wait_until("a's keys are gone", renew_b_and_look)
    t.check(
        g.call("range", key="b", range_end="c", count_only=True)["count"] == 3,
        "b's keys must be there",
    )
    g.send(ka, {"id": a})
    t.check(
        g.recv(ka)["ttl"] == 0,
        "renewing an ended lease answers TTL 0 (the client's channel closes)",
    )


def test_watcher(t):
    """Watch WithRev(current + 1) while a key is put and deleted every second; cancel."""
    s = t.etcd()
    g, writer = s.grpc(), s.grpc()
    writer.call("put", key="/cron/jobs/job7", value="JOB7")
    r = g.call("range", key="/cron/jobs/job7")
    start = r["header"]["revision"] + 1
    writer.call("delete", key="/cron/jobs/job7")
    w = g.open("watch")
    g.send(w, {"create": {"key": "/cron/jobs/job7", "start_revision": start}})
    r = g.recv(w)
    t.check(r["created"] == 1, str(r))
    for _ in range(2):
        writer.call("put", key="/cron/jobs/job7", value="JOB7")
        writer.call("delete", key="/cron/jobs/job7")
    events = []
    while len(events) < 5:
        events += g.recv(w)["events"]
    seen = [(e["type"], e["kv"]["create_revision"], e["kv"]["mod_revision"]) for e in events]
    t.check(
        seen
        == [
            (1, 0, start),
            (0, start + 1, start + 1),
            (1, 0, start + 2),
            (0, start + 3, start + 3),
            (1, 0, start + 4),
        ],
        str(seen),
    )
    g.send(w, {"cancel": {"watch_id": r["watch_id"]}})
    t.check(g.recv(w)["canceled"] == 1, "cancel")
    writer.call("put", key="/cron/jobs/job7", value="JOB7")
    try:
        r = g.recv(w, 0.7)
    except Timeout:
        return
    t.check(not r["events"], f"an event after cancel: {r}")


def test_watcher_history(t):
    """a watcher from an old revision scans the history first, then follows."""
    s = t.etcd()
    g = s.grpc()
    for k, v in (("a", "1"), ("b", "2"), ("a", "3")):
        g.call("put", key=k, value=v)
    w = g.open("watch")
    g.send(w, {"create": {"key": "a", "start_revision": 2}})
    events = []
    while len(events) < 2:
        events += g.recv(w)["events"]
    t.check(
        [(e["kv"]["value"], e["kv"]["mod_revision"]) for e in events] == [(b"1", 2), (b"3", 4)],
        str(events),
    )
    s.grpc().call("put", key="a", value="4")
    e = g.recv(w)["events"]
    t.check(e[0]["kv"]["value"] == b"4", str(e))


def try_lock(g, lease, value="job9lock", key="/cron/lock/job9"):
    return g.call(
        "txn",
        compare=[{"result": 0, "target": 1, "key": key, "create_revision": 0}],
        success=[{"put": {"key": key, "value": value, "lease": lease}}],
        failure=[{"range": {"key": key}}],
    )


def test_optimistic_lock(t):
    """lease + txn (if CreateRevision = 0 then put else get): one holder; revoking the lease frees
    the lock."""
    s = t.etcd()
    g, other = s.grpc(), s.grpc()
    mine, theirs = g.call("grant", ttl=600)["id"], other.call("grant", ttl=600)["id"]
    r = try_lock(g, mine)
    t.check(r["succeeded"] == 1 and r["responses"][0]["put"]["header"]["revision"] == 2, str(r))
    r = try_lock(other, theirs, "theirs")
    t.check(
        r["succeeded"] == 0 and r["responses"][0]["range"]["kvs"][0]["value"] == b"job9lock", str(r)
    )
    g.call("revoke", id=mine)
    t.check(g.call("range", key="/cron/lock/job9")["count"] == 0, "the key goes with the lease")
    t.check(try_lock(other, theirs, "theirs")["succeeded"] == 1, "the next one gets the lock")


def test_optimistic_lock_crash(t):
    """a holder that dies stops renewing, and the lock frees itself."""
    s = t.etcd()
    g, other = s.grpc(), s.grpc()
    # the lease may end before it is used, which refuses the transaction
    wait_until("the first lock", lambda: try_lock(g, g.call("grant", ttl=2)["id"])["succeeded"])
    g.close()
    lease = other.call("grant", ttl=600)["id"]
    wait_until("the lock is free", lambda: try_lock(other, lease)["succeeded"] == 1, every=0.3)


def test_errors(t):
    """errors: an unknown lease, a compacted revision."""
    g = t.etcd().grpc()
    for want, call in (
        (
            ("etcdserver: requested lease not found", 5),
            lambda: g.call("put", key="a", value="b", lease=77),
        ),
        (
            ("etcdserver: mvcc: required revision is a future revision", 11),
            lambda: g.call("compact", revision=99),
        ),
    ):
        try:
            call()
            t.check(False, "no error; expected " + want[0])
        except RPCError as e:
            t.check((e.message, e.code) == want, str(e))
