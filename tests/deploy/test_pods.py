"""The chart's commands and probes, run as processes in network namespaces."""

import json
import secrets
import shutil
from collections.abc import Iterator
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from support.certificates import Authority
from support.pods import DOMAIN, SECURE, Manifest, Node, Pod, render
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
        names = (f"{name}.{DOMAIN}" for name in ("*.corum-peers", "*.corum-read-peers", "corum"))
        authority.issue("tls", secret, *names, address="")
        shutil.copy(authority.file, tmp_path / secret / "ca.crt")
    (tmp_path / "root/password").write_text("with space:and $ign")
    with closing(Node(tmp_path)) as running:
        yield running


def act_as_cert_manager(folder: Path, manifests: dict[str, Manifest]) -> None:
    """Write the Secret of each Certificate that an authority's Issuer signs."""
    for name, one in manifests.items():
        if name.startswith("Certificate/") and not one["spec"].get("isCA"):
            spec = one["spec"]
            issuer = manifests[f"Issuer/{spec['issuerRef']['name']}"]["spec"]["ca"]["secretName"]
            assert manifests[f"Certificate/{issuer}"]["spec"]["secretName"] == issuer
            secret = folder / spec["secretName"]
            secret.mkdir()
            authority = Authority(secret, issuer)
            authority.issue("tls", spec["commonName"], *spec["dnsNames"], address="")
            shutil.copy(authority.file, secret / "ca.crt")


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
    assert sorted(row[2] for row in rows) == sorted(node.pods.keys() - {"backup"})
    return {row[2]: row[0] for row in rows if row[-1] == "false"}


def enable_auth(node: Node, *values: str) -> None:
    job = node.start(render(*values), "Job", "job")
    assert job.process.wait(2 * WAIT_S) == 0, job.log.read_text()
    node.delete("job")


def test_a_lone_member_without_tls_is_backed_up(node: Node) -> None:
    scale_up(node, 1)
    manifests = render("backup.enabled=true", "backup.claim=backups")
    agent = node.start(manifests, "Deployment/corum-backup", "backup")
    node.wait(agent, "readiness")
    until(lambda: any(path.is_file() for path in (node.folder / "backups").rglob("*")))
    agent.terminate()


def newest_timeline(agent: Pod) -> dict[str, Any]:
    done = agent.execute("sh", "-c", 'corum backup list --json "$CORUM_BACKUP_STORE"')
    return json.loads(done.stdout or "[{}]")[-1]


def wait_saved(agent: Pod) -> str:
    """Wait until the backup is complete up to now, and return that time."""
    now = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S.%f}Z"
    until(lambda: newest_timeline(agent).get("last_time", "") > now, complaint=agent.log.read_text)
    return now


def test_all_volumes_are_lost_and_restored_from_a_claim(node: Node) -> None:
    names = ("corum-0", "corum-1", "corum-2")
    (node.folder / "key").mkdir()
    (node.folder / "key/key").write_text(secrets.token_hex(32))
    values = (*SECURE, "backup.enabled=true", "backup.claim=backups", "backup.keySecret=key")
    scale_up(node, 3, *values)
    enable_auth(node, *values)
    agent = node.start(render(*values), "Deployment/corum-backup", "backup")
    node.wait(agent, "readiness")
    etcdctl(node.pods["corum-1"], "put key kept")
    good_time = wait_saved(agent)
    etcdctl(node.pods["corum-1"], "put key mistake")
    wait_saved(agent)

    for name in names:
        node.delete(name)
        shutil.rmtree(node.folder / f"data-{name}")
    assert "no member answers; the backup" in agent.execute("corum", "doctor").stdout
    values += ("bootstrap=false", "restore.enabled=true", f"restore.time={good_time}")
    scale_up(node, 3, *values)
    enable_auth(node, *values)  # Helm runs it after each upgrade
    assert "Status: true" in etcdctl(node.pods["corum-1"], "auth status")
    until(lambda: newest_timeline(agent)["timeline"] == 2, complaint=agent.log.read_text)
    etcdctl(agent, "put later new")
    assert "later" in agent.execute("corum", "export", "--time", wait_saved(agent)).stdout

    # The values stay set: one pod restarts, and another loses its volume.
    for name in names[1:]:
        node.delete(name)
        if name == "corum-2":
            shutil.rmtree(node.folder / f"data-{name}")
        scale_up(node, 3, *values)
        assert etcdctl(node.pods[name], "get key m") == "key\nkept\nlater\nnew\n"
    assert newest_timeline(agent)["timeline"] == 2


def recover(node: Node, name: str) -> str:
    done = node.pods[name].execute("corum", "recover", "--yes")
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_recover_in_a_pod_acts_once_with_a_survivor_and_with_the_backup(node: Node) -> None:
    names = ("corum-0", "corum-1", "corum-2")
    values = ("tls.certManager=true", "auth.rootPasswordSecret=root")
    values += ("backup.enabled=true", "backup.claim=backups")
    act_as_cert_manager(node.folder, render(*values))
    scale_up(node, 3, *values)
    enable_auth(node, *values)
    agent = node.start(render(*values), "Deployment/corum-backup", "backup")
    etcdctl(node.pods["corum-1"], "put key kept")
    node.wait(agent, "readiness")
    wait_saved(agent)  # the first timeline
    values += ("bootstrap=false",)

    def lose_volumes(*lost: str) -> None:
        for name in lost:
            node.delete(name)
        for name in lost:
            shutil.rmtree(node.folder / f"data-{name}")
            node.wait(node.start(render(*values), MEMBERS, name), "startup")

    lose_volumes("corum-1", "corum-2")
    assert "with the data of corum-0" in recover(node, "corum-0")
    scale_up(node, 3, *values)
    until(lambda: len(voters(node)) == 3)
    until(lambda: newest_timeline(agent).get("timeline") == 2, complaint=agent.log.read_text)
    wait_saved(agent)

    lose_volumes(*names)
    values += ("backup.mountInMembers=true",)
    node.delete("corum-2")  # a rolling update begins with this pod, and waits for it
    node.wait(node.start(render(*values), MEMBERS, "corum-2"), "startup")
    assert "with the data of backup" in recover(node, "corum-2")
    scale_up(node, 3, *values)
    until(lambda: len(voters(node)) == 3)

    recovered = voters(node)
    for name in names:
        node.delete(name)
    scale_up(node, 3, *values)
    assert voters(node) == recovered
    lose_volumes(*names)
    for pod in [node.pods[name] for name in names]:
        until(lambda pod=pod: "corum recover" in pod.log.read_text(), complaint=pod.log.read_text)
        assert not node.probe(pod, "readiness")
