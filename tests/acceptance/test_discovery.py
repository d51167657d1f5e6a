"""Bootstrap by discovery: through another etcd, and through DNS SRV records."""

import time

import pytest

from support.acceptance import netns
from support.acceptance.commands import until_served
from support.acceptance.minidns import SRV, A, MiniDNS
from support.acceptance.shell import member_id

pytestmark = [pytest.mark.acceptance, pytest.mark.process]
TOKEN = "6c007a14875d53d9bf0ef5a6fc0257c817f0fb83"


def announce(t, size=3):
    d = t.etcd(name="discovery")
    t.curl(
        f"curl -X PUT https://myetcd.local/v2/keys/discovery/{TOKEN}/_config/size -d value={size}"
    ).expect(201)
    return d, f"{d.client_url}/v2/keys/discovery/{TOKEN}"


def join(t, name, url, *flags):
    return t.etcd("-discovery", url, *flags, name=name, cluster=False, ready=False)


def test_three_members(t):
    """_config/size=3, then `etcd -name infraN ... -discovery
    https://myetcd.local/v2/keys/discovery/6c00...` three times."""
    d, url = announce(t)
    ms = [join(t, "infra0", url), join(t, "infra1", url)]
    until_served(
        lambda: len(d.get("/v2/keys/discovery/" + TOKEN).json["node"].get("nodes", [])) == 2,
        complaint="two registrations",
    )
    time.sleep(0.7)
    t.check(all(m.alive() for m in ms), "a member that waits must keep waiting")
    t.check(
        "raftIndex" not in ms[0].log() and not _serves(ms[0]),
        "two of three must wait for the third",
    )
    ms.append(join(t, "infra2", url))
    for m in ms:
        m.wait_ready()
    t.check(sorted(m["name"] for m in ms[0].members()) == ["infra0", "infra1", "infra2"], "members")
    t.curl("curl http://127.0.0.1:2379/v2/keys/a -XPUT -d value=1", ms[1]).expect(201)
    nodes = d.get("/v2/keys/discovery/" + TOKEN).json["node"]["nodes"]
    ids = {m["name"]: m["id"] for m in ms[0].members()}
    t.check(
        {n["key"].rsplit("/", 1)[1]: n["value"] for n in nodes}
        == {ids[m.name]: f"{m.name}={m.peer_url}" for m in ms},
        f"registrations: {nodes}",
    )
    t.check(
        ids["infra0"] == member_id([ms[0].peer_url], url),
        "the discovery URL is the token of the ids",
    )
    d.stop()  # no longer needed
    ms[2].stop()
    ms[2].start()
    until_served(
        lambda: ms[2].get("/v2/keys/a").status == 200,
        complaint="restart without the discovery service",
    )


def _serves(m):
    try:
        return m.get("/v2/keys/", timeout=1).status == 200
    except OSError:
        return False


def test_surplus_becomes_proxy(t):
    """one node more than the size becomes a proxy."""
    _d, url = announce(t, 1)
    m = join(t, "infra0", url)
    m.wait_ready()
    extra = join(t, "infra1", url)
    until_served(
        lambda: (
            t.curl("curl http://127.0.0.1:2379/v2/keys/a -XPUT -d value=1", extra).status
            in (200, 201)
        ),
        complaint="the surplus node serves",
    )
    t.check(m.get("/v2/keys/a").json["node"]["value"] == "1", "forwarded")
    t.check([x["name"] for x in m.members()] == ["infra0"], "it must not become a member")


def test_size_is_needed(t):
    """a token that was never announced (no size) does not make a cluster."""
    d = t.etcd(name="discovery")
    m = join(t, "infra0", d.client_url + "/v2/keys/discovery/nobody")
    until_served(
        lambda: not m.alive() or "size" in m.log().lower(), complaint="an exit or a refusal"
    )
    t.check(not _serves(m), "it must not serve")


def test_config_is_hidden(t):
    """_config is hidden: only members show in the token's directory."""
    d, _url = announce(t)
    t.check("nodes" not in d.get("/v2/keys/discovery/" + TOKEN).json["node"], "listing")
    t.check(d.get(f"/v2/keys/discovery/{TOKEN}/_config/size").json["node"]["value"] == "3", "size")


@pytest.mark.isolated
def test_dns_srv(t):
    """`etcd -name infra0 -discovery-srv example.com -initial-advertise-peer-urls
    http://infra0.example.com:2380 ...` with the printed SRV and A records; _etcd-server-ssl is
    asked first."""
    ips = {f"infra{n}.example.com": f"10.0.1.1{n}" for n in range(3)}
    for ip in ips.values():
        netns.add_address(ip)
    records = {(h, A): [ip] for h, ip in ips.items()}
    records["_etcd-server._tcp.example.com", SRV] = [(0, 0, 2380, h) for h in ips]
    dns = MiniDNS("127.0.0.1", records)
    with open(t.dir + "/resolv.conf", "w") as f:
        f.write("nameserver 127.0.0.1\n")
    netns.bind_file(t.dir + "/resolv.conf", "/etc/resolv.conf")
    ms = []
    for n, (h, ip) in enumerate(ips.items()):
        # as printed, except that the listen URLs name addresses: etcd 3.5.1 refuses host names there
        ms.append(
            t.raw_etcd(
                [
                    "-name",
                    f"infra{n}",
                    "-discovery-srv",
                    "example.com",
                    "-initial-advertise-peer-urls",
                    f"http://{h}:2380",
                    "-initial-cluster-token",
                    "etcd-cluster-1",
                    "-initial-cluster-state",
                    "new",
                    "-advertise-client-urls",
                    f"http://{h}:2379",
                    "-listen-client-urls",
                    f"http://{ip}:2379",
                    "-listen-peer-urls",
                    f"http://{ip}:2380",
                ],
                f"http://{ip}:2379",
                name=f"infra{n}",
                ready=False,
            )
        )
    for m in ms:
        m.wait_ready()
    t.check(sorted(m["name"] for m in ms[0].members()) == ["infra0", "infra1", "infra2"], "members")
    t.check(
        sorted(m["peerURLs"][0] for m in ms[0].members()) == [f"http://{h}:2380" for h in ips],
        "peer URLs",
    )
    t.curl("curl http://127.0.0.1:2379/v2/keys/a -XPUT -d value=1", ms[0]).expect(201)
    asked = [n for n, kind in dns.asked if kind == SRV]
    first = list(dict.fromkeys(asked))  # the three members ask side by side
    t.check(
        first[:2] == ["_etcd-server-ssl._tcp.example.com", "_etcd-server._tcp.example.com"],
        str(asked),
    )


@pytest.mark.isolated
def test_dns_srv_listen_on_names(t):
    """the same command with its listen URLs as printed (host names)."""
    netns.add_address("10.0.1.10")
    dns = MiniDNS(
        "127.0.0.1",
        {
            ("infra0.example.com", A): ["10.0.1.10"],
            ("_etcd-server._tcp.example.com", SRV): [(0, 0, 2380, "infra0.example.com")],
        },
    )
    t.check(dns, "")
    with open(t.dir + "/resolv.conf", "w") as f:
        f.write("nameserver 127.0.0.1\n")
    netns.bind_file(t.dir + "/resolv.conf", "/etc/resolv.conf")
    m = t.raw_etcd(
        [
            "-name",
            "infra0",
            "-discovery-srv",
            "example.com",
            "-initial-advertise-peer-urls",
            "http://infra0.example.com:2380",
            "-initial-cluster-token",
            "etcd-cluster-1",
            "-initial-cluster-state",
            "new",
            "-advertise-client-urls",
            "http://infra0.example.com:2379",
            "-listen-client-urls",
            "http://infra0.example.com:2379",
            "-listen-peer-urls",
            "http://infra0.example.com:2380",
        ],
        "http://10.0.1.10:2379",
    )
    t.check(len(m.members()) == 1, "members")


@pytest.mark.isolated
def test_ctl_discovery_srv(t):
    """etcdctl finds the servers by SRV records too (-D / --discovery-srv, from the help text)."""
    t.etcd(client="http://127.0.0.1:2379")
    dns = MiniDNS(
        "127.0.0.1",
        {
            ("one.example.com", A): ["127.0.0.1"],
            ("_etcd-client._tcp.example.com", SRV): [(0, 0, 2379, "one.example.com")],
        },
    )
    t.check(dns, "")
    with open(t.dir + "/resolv.conf", "w") as f:
        f.write("nameserver 127.0.0.1\n")
    netns.bind_file(t.dir + "/resolv.conf", "/etc/resolv.conf")
    t.default = None
    t.run("etcdctl --discovery-srv example.com --insecure-discovery put foo bar", "OK")
    t.run("etcdctl -D example.com --insecure-discovery set /foo bar", "bar", api=2)
