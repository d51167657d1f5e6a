"""`corum member replace` on clusters of real processes."""

from __future__ import annotations

import pytest
from click.testing import CliRunner

from corum import Client
from corum.cli.member import replace
from support.clusters import Cluster
from support.moving import Load, same_hash
from support.servers import Program, Server

pytestmark = [pytest.mark.process, pytest.mark.slow]


def run(server: Server, old: str, new: str, *words: str, status: int = 0) -> str:
    words = ("--endpoints", server.endpoint, *words, old, new)
    result = CliRunner().invoke(replace, words, env={"ETCDCTL_USER": ""})
    assert result.exit_code == status, result.output
    return " ".join(result.output.split())


def names(server: Server) -> dict[str, bool]:
    """Members by name: is it a learner?"""
    with Client(server.endpoint) as client:
        return {member.name: member.is_learner for member in client.members()}


@pytest.mark.compat
def test_a_leader_is_replaced_under_load_in_resumable_steps(
    cluster: Cluster, our_program: Program, newest: Program
) -> None:
    for name in "abc":
        cluster.add(newest, name)
    cluster.start(["a", "b", "c"])
    old = cluster.leader()
    other = next(m for m in cluster.members.values() if m is not old)
    with Load(cluster, writers=1) as load:
        load.goes_on()
        new = cluster.add(our_program, "d")
        said = run(other, old.name, new.peer_url, "--name=d", "--timeout=0", status=1)
        assert f"d={new.peer_url}" in said
        assert "run the same command again" in said
        assert names(other) == {"a": False, "b": False, "c": False, "": True}
        cluster.start(["d"], "existing")
        said = run(other, old.name, new.peer_url)
        assert "promoted" in said
        assert "removed" in said
        del cluster.members[old.name]
        assert names(other) == {m: False for m in "abcd" if m != old.name}
        assert "is replaced by" in run(other, old.name, new.peer_url)
        load.goes_on()
    same_hash(cluster)
    load.check(new)
    old.kill()


@pytest.mark.compat
def test_a_dead_member_of_go_etcd_is_replaced(
    cluster: Cluster, our_program: Program, newest: Program
) -> None:
    for name in "abc":
        cluster.add(newest, name)
    cluster.start(["a", "b", "c"])
    cluster.members.pop("c").kill()
    new = cluster.add(our_program, "d")
    first = cluster.members["a"]
    assert "removed" in run(first, "c", new.peer_url, "--timeout=0", status=1)
    cluster.start(["d"], "existing")
    run(first, "c", new.peer_url)
    assert names(first) == {"a": False, "b": False, "d": False}


def test_the_old_member_stays_when_the_quorum_needs_it(
    cluster: Cluster, our_program: Program
) -> None:
    """Of the members a, b and c (new), a is down. Without b, only one of two would serve."""
    for name in "ab":
        cluster.add(our_program, name)
    cluster.start(["a", "b"])
    second = cluster.members["b"]
    new = cluster.add(our_program, "c")
    run(second, "b", new.peer_url, "--timeout=0", status=1)
    cluster.start(["c"], "existing")
    with Client(second.endpoint) as client:
        client.promote_member(next(m.member_id for m in client.members() if m.is_learner))
    cluster.members["a"].kill()
    cluster.leader()
    assert "b was not removed: only 1 of the other 2 members" in run(
        second, "b", new.peer_url, status=1
    )
    cluster.start(["a"], "existing")
    run(second, "b", new.peer_url)


def test_what_cannot_be_replaced_is_refused(cluster: Cluster, our_program: Program) -> None:
    one = cluster.add(our_program, "a")
    cluster.start(["a"])
    assert "Choose another URL" in run(one, "a", one.peer_url, status=1)
    assert "no member is called x" in run(one, "x", f"{one.peer_url}1", status=1)
