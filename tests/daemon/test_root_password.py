"""With ETCD_ROOT_PASSWORD, a member asks for a login or does not start."""

import pytest

import corum
from support import moving
from support.clusters import Cluster
from support.servers import Program, Server
from support.waiting import WAIT_S, until

pytestmark = pytest.mark.process

WORD = "only-an-example"


def test_a_new_cluster_never_answers_without_a_login(
    cluster: Cluster, our_program: Program
) -> None:
    members = [cluster.add(our_program, name) for name in ("a", "b", "c")]
    for member in members:
        member.environment = {"ETCD_ROOT_PASSWORD": WORD}
        cluster.spawn(member.name)
    for member in members:
        _, first = until(
            lambda member=member: member.http("POST", "/v3/kv/put", b'{"key":"aw=="}'),
            tolerating=(OSError,),
            complaint=member.tail,
        )
        assert b"user name is empty" in first
    last = members[-1]
    last.kill()
    last.environment = {"ETCD_ROOT_PASSWORD": "does-not-replace-it"}
    last.start()
    with corum.Client(last.endpoint, user="root", password=WORD, timeout_s=WAIT_S) as root:
        assert root.get("k") is None
    assert not any(WORD in member.log() for member in members)


def test_a_cluster_that_has_served_without_logins_is_refused_and_stays_as_it_is(
    our_server: Server,
) -> None:
    assert moving.put(our_server, "k", "v")
    our_server.kill()
    our_server.environment = {"ETCD_ROOT_PASSWORD": WORD}
    assert our_server.spawn().wait() == 1
    assert "ETCD_ROOT_PASSWORD cannot be honoured" in our_server.log()
    our_server.environment = {}
    assert moving.get(our_server.start(), "k") == "v"
