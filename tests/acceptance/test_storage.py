"""What lies on the disk: data directory, WAL and snapshot names, recovery, retention."""

import os
import re
import shutil

import pytest

from support.acceptance.commands import until_served
from support.build import put
from support.waiting import WAIT_S

pytestmark = [pytest.mark.acceptance, pytest.mark.process]
WAL = re.compile(r"^([0-9a-f]{16})-([0-9a-f]{16})\.wal$")
SNAP = re.compile(r"^([0-9a-f]{16})-([0-9a-f]{16})\.snap$")


def wals(s):
    return sorted(x for x in os.listdir(s.data_dir + "/member/wal") if x.endswith(".wal"))


def snaps(s):
    return sorted(x for x in os.listdir(s.data_dir + "/member/snap") if SNAP.match(x))


def puts(t, s, count, key="k"):
    for n in range(count):
        t.curl(f"curl http://127.0.0.1:2379/v2/keys/{key} -XPUT -d value={n}", s)


def test_layout(t):
    """the data directory has two parts: wal and snap; the first WAL file is
    0000000000000000-0000000000000000.wal."""
    s = t.etcd()
    t.run("etcdctl put foo bar", "OK")
    t.check(sorted(os.listdir(s.data_dir + "/member")) == ["snap", "wal"], "member directory")
    t.check(wals(s) == ["0000000000000000-0000000000000000.wal"], str(wals(s)))


def test_snapshot_name(t):
    """snapshots are named $term-$index after --snapshot-count changes."""
    s = t.etcd("--snapshot-count=10")
    puts(t, s, 30)
    names = until_served(lambda: snaps(s), complaint="a snapshot file")
    r = t.curl("curl http://127.0.0.1:2379/v2/keys/k -XPUT -d value=x", s)
    term, index = int(r.headers["X-Raft-Term"]), int(r.headers["X-Raft-Index"])
    for n in names:
        a, b = (int(x, 16) for x in SNAP.match(n).groups())
        t.check(1 <= a <= term and 10 <= b <= index, f"{n} with term {term}, index {index}")


def test_wal_cut_by_size(t):
    """the next WAL file is $seq+1 - first raft index in it (…0001-…0021.wal), in hex; here cut
    because the segment is full."""
    s = t.etcd()
    g = s.grpc()
    value = b"x" * 1000000
    for _ in range(75):
        g.ask(put("big", value))
        if len(wals(s)) > 1:
            break
    names = until_served(lambda: len(wals(s)) > 1 and wals(s), complaint="a second WAL file")
    t.check(names[0] == "0000000000000000-0000000000000000.wal", str(names))
    seq, index = (int(x, 16) for x in WAL.match(names[1]).groups())
    r = t.curl("curl http://127.0.0.1:2379/v2/keys/k -XPUT -d value=x", s)
    t.check(
        seq == 1 and 30 < index <= int(r.headers["X-Raft-Index"]),
        f"{names[1]} at raft index {r.headers['X-Raft-Index']}",
    )


def test_snapshot_count_default(t):
    """a snapshot every 10000 changes by default."""
    r = t.run("etcd --help")
    t.check(re.search(r"--snapshot-count[ =]'?10000'?\s", r.all), "the default in the help text")


def test_retention_defaults(t):
    """five old WAL and snapshot files are kept by default."""
    r = t.run("etcd --help")
    for flag in ("--max-snapshots", "--max-wals"):
        t.check(re.search(flag + r"[ =]'?5'?\s", r.all), flag)


def test_retention(t):
    """older snapshots are removed in the background."""
    s = t.etcd("--snapshot-count=5", "--max-snapshots=2")
    puts(t, s, 60)
    t.check(
        len(
            until_served(
                lambda: len(snaps(s)) > 2 and snaps(s), complaint="more than two snapshots"
            )
        )
        > 2,
        "",
    )
    newest = snaps(s)[-1]
    until_served(lambda: len(snaps(s)) <= 2, complaint="at most two snapshots", every_s=1)
    t.check(newest in snaps(s), "the newest one stays")


def test_crash_recovery(t):
    """after a crash (kill -9) everything that was answered is there again."""
    s = t.etcd("--snapshot-count=20")
    puts(t, s, 50)
    for n in range(10):
        t.run(f"etcdctl put k{n} v{n}", "OK")
    i = t.run("etcdctl lease grant 300").out.split()[1]
    t.run(f"etcdctl put --lease={i} leased x", "OK")
    before = s.get("/v2/keys/?recursive=true").json["node"]
    members = s.members()
    s.kill()
    s.start()
    until_served(lambda: s.get("/v2/keys/?recursive=true").json["node"] == before, complaint="v2")
    t.run("etcdctl get --prefix k", "\n".join(f"k{n}\nv{n}" for n in range(10)))
    t.run(
        "etcdctl lease timetolive --keys " + i,
        f"lease {i} granted with TTL(300s), remaining(<n>s), attached keys([leased])",
    )
    t.check(s.members() == members, "members")
    r = t.curl("curl http://127.0.0.1:2379/v2/keys/after -XPUT -d value=1")
    t.check(
        r.status == 201 and r.json["node"]["createdIndex"] > before["nodes"][0]["modifiedIndex"],
        r.text,
    )


def test_initial_flags_apply_only_to_the_first_start(t):
    """the first start stores ids and cluster in the data directory; --initial-* do not count
    later."""
    s = t.etcd(name="infra0", token="token-01")
    t.run("etcdctl put foo bar", "OK")
    before = s.get("/v2/members")
    s.stop()
    i = s.flags.index("--initial-cluster-token")
    s.flags[i + 1] = "another-token"
    s.start()
    after = s.get("/v2/members")
    t.check(
        before.json == after.json
        and before.headers["X-Etcd-Cluster-Id"] == after.headers["X-Etcd-Cluster-Id"],
        after.text,
    )
    t.run("etcdctl get foo", "foo\nbar")


def test_wal_replay(t):
    """the log is enough: without any snapshot the WAL alone brings the data back."""
    s = t.etcd()
    puts(t, s, 15)
    t.run("etcdctl set /a/b/c deep", "deep", api=2)
    s.stop()
    t.check(snaps(s) == [], f"no snapshot yet: {snaps(s)}")
    copy = t.dir + "/copy.etcd"
    shutil.copytree(s.data_dir, copy)
    s.data_dir = copy
    s.flags[s.flags.index("--data-dir") + 1] = copy
    s.start()
    until_served(
        lambda: s.get("/v2/keys/a/b/c").json["node"]["value"] == "deep", complaint="the data"
    )
    t.check(s.get("/v2/keys/k").json["node"]["value"] == "14", "the last value")


def test_wal_crc(t):
    """each WAL record carries a CRC: a damaged log is noticed at start."""
    s = t.etcd()
    for n in range(20):
        t.run(f"etcdctl put key{n} {'v' * 300}", "OK")
    s.kill()
    path = s.data_dir + "/member/wal/" + wals(s)[0]
    with open(path, "r+b") as f:
        data = f.read(200000)
        at = data.index(b"key3") + 100  # inside an early record's value
        f.seek(at)
        f.write(b"WWWW")
    s.spawn()
    t.check(s.wait(WAIT_S) != 0, "a server with a damaged log must not start")
    t.check("crc" in s.log().lower(), s.log()[-500:])


def test_v3_snapshot(t):
    """a point-in-time copy of the v3 store: etcdctl snapshot save, restore."""
    s = t.etcd(name="m1")
    for v in ("v1", "v12"):
        t.run("etcdctl put key1 " + v, "OK")
    db = t.dir + "/backup.db"
    t.run("etcdctl snapshot save " + db)
    t.run("etcdctl put key1 later", "OK")
    s.stop()
    peer = t.url()
    t.run(
        f"etcdutl snapshot restore {db} --name m2 --data-dir {t.dir + '/m2.etcd'} --initial-cluster m2={peer} --initial-advertise-peer-urls {peer}"
    )
    m = t.etcd(name="m2", peer=peer)
    t.run("etcdctl get key1", "key1\nv12", server=m)
