"""The chart's commands and probes, run as processes in network namespaces."""

import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from support.certificates import Authority
from support.pods import DOMAIN, SECURE, Node, Pod, render
from support.waiting import WAIT_S, until

pytestmark = [pytest.mark.long, pytest.mark.process, pytest.mark.timeout(900)]
MEMBERS = "StatefulSet/corum"
ETCDCTL = ("etcdctl", "--dial-timeout=30s", "--command-timeout=30s")


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    for secret in ("client", "peer", "root"):
        (tmp_path / secret).mkdir()
    for secret in ("client", "peer"):
        authority = Authority(tmp_path / secret, "ca")
        authority.issue("tls", secret, f"*.corum-peers.{DOMAIN}", f"corum.{DOMAIN}", address="")
        shutil.copy(authority.file, tmp_path / secret / "ca.crt")
    (tmp_path / "root/password").write_text("with space:and $ign")
    with closing(Node(tmp_path)) as running:
        yield running


def scale_up(node: Node, replicas: int, *values: str) -> None:
    """Start the missing pods, and wait until all are ready."""
    manifests = render(f"replicas={replicas}", *values)
    names = [f"corum-{number}" for number in range(replicas)]
    for pod in [node.pods.get(name) or node.start(manifests, MEMBERS, name) for name in names]:
        node.wait(pod, "readiness")
        assert node.probe(pod, "liveness")


def etcdctl(pod: Pod, words: str) -> str:
    done = pod.execute(*ETCDCTL, *words.split())
    assert done.returncode == 0, done.stderr
    return done.stdout


def voters(node: Node) -> dict[str, str]:
    """Return ids by name, after checking that every pod has the key."""
    for pod in node.pods.values():
        assert etcdctl(pod, "get key") == "key\nkept\n"
    rows = [row.split(", ") for row in etcdctl(node.pods["corum-0"], "member list").splitlines()]
    assert sorted(row[2] for row in rows) == sorted(node.pods)
    return {row[2]: row[0] for row in rows if row[-1] == "false"}


def test_pods_survive_a_lost_volume_new_addresses_and_scaling(node: Node) -> None:
    manifests = render(*SECURE)
    alone = node.start(manifests, MEMBERS, "corum-0")
    node.wait(alone, "startup")
    assert not node.probe(alone, "readiness")
    alone.terminate()
    node.delete("corum-0")

    scale_up(node, 3, *SECURE)
    for _ in ("install", "upgrade"):
        job = node.start(manifests, "Job/corum-enable-auth", "job")
        assert job.process.wait(2 * WAIT_S) == 0, job.log.read_text()
        node.delete("job")
    assert "Status: true" in etcdctl(node.pods["corum-1"], "auth status")
    etcdctl(node.pods["corum-1"], "put key kept")
    founders = voters(node)

    node.delete("corum-0")
    shutil.rmtree(node.folder / "data-corum-0")
    scale_up(node, 3, *SECURE)
    three = voters(node)
    assert [name for name in three if three[name] != founders[name]] == ["corum-0"]

    for name, pod in list(node.pods.items()):
        pod.terminate()
        node.delete(name)
    scale_up(node, 3, *SECURE)
    assert voters(node) == three

    scale_up(node, 5, *SECURE)
    five = voters(node)
    assert len(five) == 5
    for name in ("corum-4", "corum-3"):
        remove = (*ETCDCTL, "member", "remove", five[name])
        until(lambda words=remove: "unhealthy" not in node.pods["corum-0"].execute(*words).stderr)
        node.pods[name].process.wait(2 * WAIT_S)
        node.delete(name)
    restarted = node.start(render("replicas=5", *SECURE), MEMBERS, "corum-4")
    assert restarted.process.wait(2 * WAIT_S) == 0, "a removed member does not come back"
    node.delete("corum-4")
    assert voters(node) == three


def test_a_lone_member_without_tls_is_backed_up(node: Node) -> None:
    scale_up(node, 1)
    manifests = render("backup.enabled=true", "backup.claim=backups")
    agent = node.start(manifests, "Deployment/corum-backup", "backup")
    node.wait(agent, "readiness")
    until(lambda: any(path.is_file() for path in (node.folder / "store-backup").rglob("*")))
    agent.terminate()
