"""Behaviour of Go's etcdctl that deployment scripts rely on."""

from collections.abc import Iterator

import pytest

from support import servers
from support.production import Production, running

pytestmark = pytest.mark.process


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Production]:
    with running(tmp_path_factory.mktemp("scripts"), programs=[servers.ours()]) as made:
        yield made


@pytest.mark.parametrize("stdin", ["\n", ""])
def test_a_certificate_user_may_have_an_empty_password(cluster: Production, stdin: str) -> None:
    name = f"user{len(stdin)}"
    done = cluster.run("etcdctl", "user", "add", name, "--interactive=false", stdin=stdin)
    assert (done.returncode, done.stdout) == (0, f"User {name} created\n")
    assert "--no-password" in done.stderr


def test_a_refused_handshake_prints_the_deadline_and_the_cause(cluster: Production) -> None:
    cluster.certificate("outsider")
    cluster.members_ca.issue("user-outsider", "outsider")  # overwrites it, from the wrong authority
    done = cluster.run("etcdctl", "get", "k", user="outsider")
    assert done.returncode == 1
    assert done.stderr.splitlines()[-1].startswith("Error: context deadline exceeded")
    assert "handshake" in done.stderr


def test_status_fields_name_the_term_once(cluster: Production) -> None:
    done = cluster.run("etcdctl", "endpoint", "status", "-w", "fields")
    assert done.stdout.count('"RaftTerm"') == 1
