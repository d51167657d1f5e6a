"""etcdctl with ETCDCTL_API=2."""

import time

import pytest

from support.acceptance.commands import until_served
from support.acceptance.shell import member_id
from support.waiting import WAIT_S

pytestmark = [pytest.mark.acceptance, pytest.mark.process]
HERE = "000 Etcd的使用 (etcdctl 命令行工具)"


def test_member_list(t):
    """etcdctl member list -> 65388a54a71622c7: name=keke peerURLs=... clientURLs=...
    isLeader=true."""
    s = t.etcd(name="keke")
    t.run(
        "etcdctl member list",
        f"{member_id([s.peer_url])}: name=keke peerURLs={s.peer_url} clientURLs={s.client_url} isLeader=true",
        api=2,
    )


def test_set_get_testkey(t):
    """etcdctl set testkey "first use etcd"; etcdctl get testkey."""
    t.etcd()
    t.run('etcdctl set testkey "first use etcd"', "first use etcd", api=2)
    t.run("etcdctl get testkey", "first use etcd", api=2)


def test_set_get_extended(t):
    """set /message; get /message; -o extended get /message; get /notexist."""
    t.etcd()
    t.run('./etcdctl set /message "use, etcd"', "use, etcd", api=2)
    t.run("./etcdctl get /message", "use, etcd", api=2)
    r = t.run(
        "./etcdctl -o extended get /message",
        "Key: /message\nCreated-Index: <n>\nModified-Index: <n>\nTTL: 0\nIndex: <n>\n\nuse, etcd",
        api=2,
    )
    t.check(
        len({x.split(": ")[1] for x in r.out.split("\n") if "Index: " in x}) == 1,
        "the three indexes are equal",
    )
    t.run(
        "./etcdctl get /notexist",
        "",
        "Error:  100: Key not found (/notexist) [<n>]",
        rc="fail",
        api=2,
    )


def test_set_ttl(t):
    """set /tempkey "fly with wind" --ttl 5; get; get again when it is over."""
    t.etcd()
    t.run('./etcdctl set /tempkey "fly with wind" --ttl 600', "fly with wind", api=2)
    t.run("./etcdctl get /tempkey", "fly with wind", api=2)
    t.run('./etcdctl set /tempkey "fly with wind" --ttl 1', "fly with wind", api=2)
    t.default.wait_expired("/tempkey")
    t.run(
        "./etcdctl get /tempkey",
        "",
        "Error:  100: Key not found (/tempkey) [<n>]",
        rc="fail",
        api=2,
    )


def test_swap_with_value(t):
    """set --swap-with-value "use, world" /message "goodbye, etcd" -> Error:  101."""
    t.etcd()
    t.run('./etcdctl set /message "use, etcd"', api=2)
    t.run(
        './etcdctl set --swap-with-value "use, world" /message "goodbye, etcd"',
        "",
        "Error:  101: Compare failed ([use, world != use, etcd]) [<n>]",
        rc="fail",
        api=2,
    )
    t.run(
        './etcdctl set --swap-with-value "use, etcd" /message "goodbye, etcd"',
        "goodbye, etcd",
        api=2,
    )
    t.run("./etcdctl get /message", "goodbye, etcd", api=2)


def test_mk(t):
    """mk /foo bar; again -> Error:  105: Key already exists (/foo)."""
    t.etcd()
    t.run("./etcdctl mk /foo bar", "bar", api=2)
    t.run(
        "./etcdctl mk /foo bar",
        "",
        "Error:  105: Key already exists (/foo) [<n>]",
        rc="fail",
        api=2,
    )


def test_mk_in_order(t):
    """mk --in-order /queue enterprise1, enterprise2; ls --sort /queue."""
    t.etcd()
    t.run("./etcdctl mk --in-order /queue enterprise1", "enterprise1", api=2)
    t.run("./etcdctl mk --in-order /queue enterprise2", "enterprise2", api=2)
    r = t.run("./etcdctl ls --sort /queue", "/queue/<n>\n/queue/<n>", api=2)
    a, b = [x[len("/queue/") :] for x in r.out.split()]
    t.check(len(a) == len(b) == 20 and int(b) == int(a) + 1, r.out)


def test_update(t):
    """update /message; update /notexist -> Error:  100; update --ttl 3."""
    t.etcd()
    t.run('./etcdctl set /message "use, etcd"', api=2)
    t.run('./etcdctl update /message "etcd changed"', "etcd changed", api=2)
    t.run("./etcdctl get /message", "etcd changed", api=2)
    t.run(
        './etcdctl update /notexist "etcd changed"',
        "",
        "Error:  100: Key not found (/notexist) [<n>]",
        rc="fail",
        api=2,
    )
    t.run('./etcdctl update --ttl 1 /message "etcd changed"', "etcd changed", api=2)
    t.default.wait_expired("/message")
    t.run(
        "./etcdctl get /message",
        "",
        "Error:  100: Key not found (/message) [<n>]",
        rc="fail",
        api=2,
    )


def test_rm(t):
    """mk /foo bar; rm /foo -> PrevNode.Value: bar; get /foo -> Error:  100."""
    t.etcd()
    t.run("./etcdctl mk /foo bar", "bar", api=2)
    t.run("./etcdctl rm /foo", "PrevNode.Value: bar", api=2)
    t.run("./etcdctl get /foo", "", "Error:  100: Key not found (/foo) [<n>]", rc="fail", api=2)


def test_rm_with_value(t):
    """rm --with-value wrong /foo -> Error:  101: Compare failed ([wrong != bar]); rm --with-value
    bar /foo."""
    t.etcd()
    t.run("./etcdctl mk /foo bar", "bar", api=2)
    t.run(
        "./etcdctl rm --with-value wrong /foo",
        "",
        "Error:  101: Compare failed ([wrong != bar]) [<n>]",
        rc="fail",
        api=2,
    )
    t.run("./etcdctl rm --with-value bar /foo", "", api=2)
    t.run("./etcdctl get /foo", rc="fail", api=2)


def test_directories(t):
    """mkdir /dir; mkdir /dir/subdir/; rmdir /dir/subdir/; rmdir /dir -> Error:  108; rm
    --recursive /dir."""
    t.etcd()
    t.run("./etcdctl mkdir /dir", "", api=2)
    t.run("./etcdctl mkdir /dir/subdir/", "", api=2)
    t.run("./etcdctl rmdir /dir/subdir/", "", api=2)
    t.run("./etcdctl mk /dir/key value", api=2)
    t.run(
        "./etcdctl rmdir /dir",
        "",
        "Error:  108: Directory not empty (/dir) [<n>]",
        rc="fail",
        api=2,
    )
    t.run("./etcdctl rm --recursive /dir", "", api=2)
    t.run("./etcdctl ls /dir", rc="fail", api=2, err="Error:  100: Key not found (/dir) [<n>]")


def test_ls(t):
    """ls / and ls --recursive /."""
    t.etcd()
    for line in (
        "set /message hello",
        "mkdir /anotherdir",
        "mk --in-order /queue a",
        "mk --in-order /queue b",
    ):
        t.run("./etcdctl " + line, api=2)
    q = t.run("./etcdctl ls --sort /queue", api=2).out
    t.run("./etcdctl ls /", lines="/queue\n/anotherdir\n/message", any_order=True, api=2)
    t.run(
        "./etcdctl ls --recursive /",
        lines="/anotherdir\n/message\n/queue\n" + q,
        any_order=True,
        api=2,
    )


def test_watch(t):
    """watch /message -> changed."""
    t.etcd()
    t.run('./etcdctl set /message "use, etcd"', api=2)
    w = t.spawn("./etcdctl watch /message", api=2)
    t.run("./etcdctl set /message changed", "changed", api=2)
    r = w.wait_exit()
    t.check(r.out == "changed\n" and r.rc == 0, repr(r))


def test_watch_recursive(t):
    """watch --recursive / -> [set] /message, changed."""
    t.etcd()
    w = t.spawn("./etcdctl watch --recursive /", api=2)
    t.run("./etcdctl set /message changed", "changed", api=2)
    t.check(w.wait_exit().out == "[set] /message\nchanged\n", repr(w.out))


def test_watch_forever(t):
    """watch --forever /message: value after value until it is interrupted."""
    import signal

    t.etcd()
    w = t.spawn("./etcdctl watch --forever /message", api=2)
    for n, v in enumerate(("new value", "chaned again", "Wola")):
        t.run(["./etcdctl", "set", "/message", v], v, api=2)
        w.wait_lines(n + 1)
    t.check(w.out == "new value\nchaned again\nWola\n", repr(w.out))
    t.check(w.p.poll() is None, "it must go on")
    w.p.send_signal(signal.SIGINT)
    w.wait_exit()


def test_exec_watch(t):
    """exec-watch --recursive / -- sh -c "echo change detected."."""
    t.etcd()
    w = t.spawn('./etcdctl exec-watch --recursive / -- sh -c "echo change detected."', api=2)
    for n in (1, 2):
        t.run(f"./etcdctl set /message v{n}", api=2)
        w.wait_lines(n)
    t.check(w.out == "change detected.\nchange detected.\n" and w.p.poll() is None, repr(w.out))


def test_debug(t):
    """--debug prints the cURL command of each request."""
    s = t.etcd()
    t.run("etcdctl set /message hello", api=2)
    r = t.run("etcdctl --debug get /message", "hello", api=2)
    t.check(f"curl -X GET {s.client_url}/v2/keys/message" in r.all, repr(r))


def test_options(t):
    """--no-sync; -o json; --peers, -C, --endpoint, --endpoints; --version; --help."""
    s = t.etcd()
    t.run("etcdctl --no-sync set /message hello", "hello", api=2)
    for opt in ("-C", "--peers", "--endpoint", "--endpoints"):
        t.run(f"etcdctl {opt} {s.client_url} get /message", "hello", api=2)
    t.run(f"etcdctl -C http://127.0.0.1:1,{s.client_url} get /message", "hello", api=2)
    r = t.run("etcdctl -o json get /message", api=2)
    import json

    node = json.loads(r.out)["node"]
    t.check((node["key"], node["value"]) == ("/message", "hello"), r.out)
    t.run("etcdctl --version", "etcdctl version: <w>\nAPI version: 2", api=2)
    for opt in ("-h", "--help", "help"):
        t.check("USAGE:" in t.run("etcdctl " + opt, api=2).out, opt)


def test_help_text(t):
    """etcdctl -h: the commands and the global options, as printed."""
    r = t.run("etcdctl -h", api=2)
    text = "\n".join(x.strip() for x in r.out.split("\n"))
    t.check("etcdctl - A simple command line client for etcd." in text, "NAME")
    t.check("etcdctl [global options] command [command options] [arguments...]" in text, "USAGE")
    got = {}
    for line in text.split("\n"):
        if "  " in line:
            a, b = line.split("  ", 1)
            got[a] = b.strip()
    for line in COMMANDS.strip().split("\n") + OPTIONS.strip().split("\n"):
        a, b = [x.strip() for x in line.strip().split("  ", 1)]
        t.check(a in got, f"missing: {a}")
        t.check(
            a == "backup" or got[a] == b, f"{a}: {got[a]!r}, expected {b!r}"
        )  # 3.5.1 rewords backup


COMMANDS = """
backup          backup an etcd directory
cluster-health  check the health of the etcd cluster
mk              make a new key with a given value
mkdir           make a new directory
rm              remove a key or a directory
rmdir           removes the key if it is an empty directory or a key-value pair
get             retrieve the value of a key
ls              retrieve a directory
set             set the value of a key
setdir          create a new directory or update an existing directory TTL
update          update an existing key with a given value
updatedir       update an existing directory
watch           watch a key for changes
exec-watch      watch a key for changes and exec an executable
member          member add, remove and list subcommands
user            user add, grant and revoke subcommands
role            role add, grant and revoke subcommands
auth            overall auth controls
help, h         Shows a list of commands or help for one command
"""
OPTIONS = """
--debug                          output cURL commands which can be used to reproduce the request
--no-sync                        don't synchronize cluster information before sending request
--output simple, -o simple       output response in the given format (simple, `extended` or `json`) (default: "simple")
--discovery-srv value, -D value  domain name to query for SRV records describing cluster endpoints
--insecure-discovery             accept insecure SRV records describing cluster endpoints
--peers value, -C value          DEPRECATED - "--endpoints" should be used instead
--endpoint value                 DEPRECATED - "--endpoints" should be used instead
--endpoints value                a comma-delimited list of machine addresses in the cluster (default: "http://127.0.0.1:2379,http://127.0.0.1:4001")
--cert-file value                identify HTTPS client using this SSL certificate file
--key-file value                 identify HTTPS client using this SSL key file
--ca-file value                  verify certificates of HTTPS-enabled servers using this CA bundle
--username value, -u value       provide username[:password] and prompt if password is not supplied.
--timeout value                  connection timeout per request (default: 2s)
--total-timeout value            timeout for the command execution (except watch) (default: 5s)
--help, -h                       show help
--version, -v                    print the version
"""


def test_other_commands(t):
    """cluster-health, setdir, updatedir (from the help's command list)."""
    t.etcd()
    r = t.run("etcdctl cluster-health", api=2)
    t.check(
        r.out.endswith("cluster is healthy\n") and "is healthy: got healthy result from" in r.out,
        r.out,
    )
    t.run("etcdctl setdir /d --ttl 60", "", api=2)
    t.run("etcdctl ls /", "/d", api=2)


def test_updatedir(t):
    """updatedir --ttl on a directory (from the help's command list)."""
    t.etcd()
    t.run("etcdctl mkdir /d", "", api=2)
    start_s = time.monotonic()
    t.run("etcdctl updatedir --ttl 60 /d", api=2)
    r = t.curl("curl http://127.0.0.1:2379/v2/keys/d")
    t.check(60 - (time.monotonic() - start_s) <= r.json["node"]["ttl"] <= 60, r.text)


def test_v2_auth(t):
    """user, role, auth (from the help's command list): v2 authentication."""
    t.etcd("--bcrypt-cost=4")
    t.run("etcdctl user add root:123456", "User root created", api=2)
    t.run("etcdctl auth enable", "Authentication Enabled", api=2)
    t.run("etcdctl role add reader", rc="fail", api=2)
    t.run("etcdctl -u root:123456 role add reader", "Role reader created", api=2)
    t.run("etcdctl -u root:123456 role grant reader --path '/pub/*' --read", api=2)
    t.run("etcdctl -u root:123456 user add joe:pw", "User joe created", api=2)
    t.run("etcdctl -u root:123456 user grant joe --roles reader", "User joe updated", api=2)
    t.run("etcdctl -u root:123456 role revoke guest --path '/*' --readwrite", api=2)
    t.run("etcdctl -u root:123456 set /pub/a 1", "1", api=2)
    t.run("etcdctl -u joe:pw get /pub/a", "1", api=2)
    t.run("etcdctl -u joe:pw set /pub/a 2", rc="fail", api=2)
    t.run("etcdctl get /pub/a", rc="fail", api=2)
    t.run("etcdctl -u root:123456 auth disable", "Authentication Disabled", api=2)
    t.run("etcdctl get /pub/a", "1", api=2)


def test_no_help_topic(t):
    """put with ETCDCTL_API=2 -> No help topic for 'put'; with ETCDCTL_API=3 it works."""
    t.etcd()
    r = t.run('etcdctl put kfc "v50"', api=2, rc="fail")
    t.check("No help topic for 'put'" in r.all, repr(r))
    t.run('etcdctl put kfc "v50"', "OK", api=3)


def test_member_add(t):
    """member add / update / remove with etcdctl v2; what `add` prints starts the new member."""
    s = t.etcd(name="infra0")
    peer = t.url()
    r = t.run("etcdctl member add infra1 " + peer, api=2)
    t.check("Added member named infra1 with ID " in r.out, r.out)
    new = dict(x.split("=", 1) for x in r.out.replace('"', "").split("\n") if x.startswith("ETCD_"))
    t.check(
        new["ETCD_NAME"] == "infra1"
        and new["ETCD_INITIAL_CLUSTER_STATE"] == "existing"
        and set(new["ETCD_INITIAL_CLUSTER"].split(","))
        == {"infra0=" + s.peer_url, "infra1=" + peer},
        r.out,
    )
    m = t.etcd(name="infra1", peer=peer, cluster=new["ETCD_INITIAL_CLUSTER"], state="existing")
    t.run("etcdctl set /a 1", "1", api=2)
    until_served(lambda: m.get("/v2/keys/a").status == 200, complaint="the value on the new member")
    ids = {x["name"]: x["id"] for x in s.members()}
    r = until_served(
        lambda: (lambda x: x.rc == 0 and x)(
            t.run("etcdctl member remove " + ids["infra1"], rc=None, api=2)
        ),
        complaint="removal",
        every_s=0.5,
    )
    t.check(f"Removed member {ids['infra1']} from cluster" in r.out, r.out)
    m.wait(WAIT_S)
    t.run("etcdctl set /a 2", "2", api=2)
