"""The container images, built and run by buildah on a base that debootstrap has made.

The containers share a network of their own, which has only loopback and `ADDRESS`.
"""

import json
import os
import re
import shutil
import signal
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from support import kubeadm
from support.homes import CORUM
from support.kubeadm import ADDRESS
from support.servers import REPOSITORY, Program, plain_environment
from support.tools import need
from support.waiting import WAIT_S, until

pytestmark = [pytest.mark.long, pytest.mark.timeout(3_000)]

WORD = "only-an-example"
SCRIPTS = "/opt/bitnami/scripts/etcd"
OPEN = "--listen-client-urls=http://0.0.0.0:2379 --advertise-client-urls=http://127.0.0.1:2379"


class Images:
    """Their storage is in `folder`. With `--isolation=chroot`, they need no container runtime."""

    def __init__(self, folder: Path, base: Path, package: Path, network: int) -> None:
        self.log = folder / "log"
        self._enter = ["nsenter", f"--target={network}", "--net"]
        self._buildah = [need("buildah"), "--storage-driver=vfs"]
        self._buildah += [f"--root={folder}/storage", f"--runroot={folder}/run"]
        self.call("from", "--name=base", "scratch")
        self.call("add", "base", base, "/")
        self.call("commit", "--rm", "base", "localhost/base")
        (folder / "context/dist").mkdir(parents=True)
        shutil.copy(package, folder / "context/dist")
        for name in ("Containerfile", ".dockerignore"):
            shutil.copy(REPOSITORY / name, folder / "context")
        shutil.copytree(REPOSITORY / "tools/bitnami", folder / "context/tools/bitnami")
        options = (
            "--isolation=chroot",
            "--pull-never",
            "--layers",
            "--build-arg=BASE=localhost/base",
        )
        for name, target in (("drop-in", ["--target=drop-in"]), ("corum", [])):
            self.call("build", *options, *target, f"--tag=localhost/{name}", folder / "context")
        described = json.loads(self.call("inspect", "--type=image", "localhost/corum"))
        self.entry = described["OCIv1"]["config"]["Entrypoint"]

    def call(self, *words: object) -> str:
        return subprocess.check_output([*self._buildah, *map(str, words)], text=True)

    def use(self, image: str) -> None:
        """Replace the container by a new one."""
        self.call("rm", "--all")
        self.call("from", "--pull-never", "--name=member", f"localhost/{image}")

    def _command(self, words: Sequence[str], options: Sequence[str]) -> list[object]:
        return [*self._buildah, "run", "--isolation=chroot", *options, "member", "--", *words]

    def outside(self, *words: object) -> subprocess.CompletedProcess[str]:
        """Run a program of the host in the containers' network."""
        argv, variables = [*self._enter, *words], plain_environment()
        return subprocess.run(
            argv, env=variables, capture_output=True, text=True, timeout=2 * WAIT_S
        )

    def run(self, *words: str, options: Sequence[str] = ()) -> subprocess.CompletedProcess[str]:
        """The counterpart of `podman run OPTIONS IMAGE WORDS`."""
        return self.outside(*self._command([*self.entry, *words], options))

    def etcdctl(self, words: str) -> str:
        done = self.outside(
            need("etcdctl"), "--dial-timeout=60s", "--command-timeout=60s", *words.split()
        )
        return done.stdout if done.returncode == 0 else done.stderr

    def _listening(self) -> list[str]:
        return re.findall(r"pid=(\d+)", self.outside("ss", "-Hltnp", "sport = :2380").stdout)

    @contextmanager
    def member(self, words: Sequence[str], *options: str) -> Iterator[str]:
        """Run a command until the block ends, and yield the process id of its member."""
        argv, log = [*self._enter, *self._command(words, options)], self.log
        with (
            log.open("wb") as output,
            subprocess.Popen(argv, stdout=output, stderr=output, process_group=0) as process,
        ):
            try:
                until(
                    lambda: (
                        "serving client traffic" in log.read_text() or process.poll() is not None
                    ),
                    complaint=log.read_text,
                    timeout_s=2 * WAIT_S,
                )
                assert process.poll() is None, log.read_text()
                yield (pid := self._listening()[0])
                os.kill(int(pid), signal.SIGTERM)
                process.wait(WAIT_S)
            finally:
                if process.poll() is None:
                    os.killpg(process.pid, signal.SIGTERM)


@pytest.fixture(scope="module")
def images(
    package: Path, clean_debian: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Images]:
    folder = tmp_path_factory.mktemp("images")
    script = f"ip link set lo up && ip address add {ADDRESS}/32 dev lo && echo up && exec cat"
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(["unshare", "--net", "sh", "-c", script], **pipes) as network:
        assert network.stdout.readline() == b"up\n"
        yield Images(folder, clean_debian, package, network.pid)
    shutil.rmtree(folder)


def test_the_image_serves_with_any_user_and_says_what_a_volume_needs(
    images: Images, tmp_path: Path
) -> None:
    images.use("corum")
    for words in (["--version"], ["etcd", "--version"], ["/usr/local/bin/etcdctl", "version"]):
        assert "version: 3." in images.run(*words).stdout.lower()
    assert not images.run("test", "-s", "/etc/ssl/certs/ca-certificates.crt").returncode
    assert images.run("id", "--user", "--name").stdout == "etcd\n"

    (volume := tmp_path / "volume").mkdir(mode=0o755)
    mount = f"--volume={volume}:/var/lib/etcd"
    (tmp_path / "roots/member").mkdir(mode=0o700, parents=True)
    for refused in (
        images.run(options=[mount]),
        images.run("etcd", "--data-dir=/etcd", options=[f"--volume={tmp_path}/roots:/etcd"]),
    ):
        assert refused.returncode
        assert "chown -R 100:101" in refused.stderr
    os.chown(volume, 100, 101)
    for option in (mount, "--user=1000680000:0"):
        with images.member(images.entry, option):
            put = images.run("etcdctl", "--command-timeout=60s", "put", "k", "v")
            assert put.stdout == "OK\n", put.stderr
    assert (volume / "default/member/snap").is_dir()


@dataclass
class Service:
    """What a compose file says, and what its old image has added."""

    volume: str
    variables: str
    command: str = ""
    old_flags: str = ""
    old_user: int = 0


BITNAMI_DATA = "--data-dir=/bitnami/etcd/data"
SERVICES = {
    "etcd": Service("/var/lib/etcd", "ETCD_NAME=one", f"/usr/local/bin/etcd {OPEN}"),
    "milvus": Service(
        "/etcd",
        "ETCD_AUTO_COMPACTION_MODE=revision ETCD_AUTO_COMPACTION_RETENTION=1000",
        f"etcd {OPEN.replace('--', '-')} --data-dir /etcd",
    ),
    "apisix": Service(
        "/bitnami/etcd",
        "ALLOW_NONE_AUTHENTICATION=yes ETCD_ENABLE_V2=true "
        "ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379 ETCD_ADVERTISE_CLIENT_URLS=http://etcd:2379",
        old_flags=BITNAMI_DATA,
        old_user=1001,
    ),
    "go-zero": Service(
        "/bitnami/etcd", "ALLOW_NONE_AUTHENTICATION=yes", "", f"{BITNAMI_DATA} {OPEN}", 1001
    ),
    "password": Service(
        "/bitnami", f"ETCD_ROOT_PASSWORD={WORD}", "", f"{BITNAMI_DATA} {OPEN}", 1001
    ),
}


@pytest.mark.parametrize("name", SERVICES)
def test_a_compose_file_needs_only_another_image(
    images: Images, go_program: Program, tmp_path: Path, name: str
) -> None:
    service, remote = SERVICES[name], f"--endpoints={ADDRESS}:2379"
    login = [f"--user=root:{WORD}"] * (name == "password")
    images.use("drop-in")
    os.chown(tmp_path, service.old_user, 0)
    options = [f"--volume={tmp_path}:{service.volume}"]
    options += [f"--env={variable}" for variable in service.variables.split()]
    old = ["/go/etcd", *service.command.split()[1:], *service.old_flags.split()]
    go = f"--volume={Path(go_program.argv[0]).parent}:/go:ro"
    with images.member(old, *options, go, f"--user={service.old_user}:0") as pid:
        assert images.etcdctl(f"{remote} put k kept") == "OK\n"
        for words in (f"user add root:{WORD}", "auth enable") * len(login):
            images.etcdctl(f"{remote} {words}")
        asked = images.outside(CORUM, "doctor", "--move", f"--settings={pid}", *login)
        assert "container's image to corum:drop-in" in asked.stdout, asked
    with images.member([*images.entry, *service.command.split()], *options):
        assert images.etcdctl(" ".join([remote, *login, "get k"])) == "k\nkept\n"
        assert ("user name is empty" in images.etcdctl(f"{remote} put k new")) == bool(login)
        assert not images.run("etcdctl", *login, "endpoint", "health").returncode
        if service.old_user and name != "apisix":  # the name that it advertises is unknown here
            assert not images.run(f"{SCRIPTS}/healthcheck.sh", options=options).returncode
    assert WORD not in images.log.read_text()
    assert {path.stat().st_uid for path in tmp_path.rglob("*")} == {service.old_user}


def test_a_new_volume_of_bitnamis_gets_the_root_password(images: Images, tmp_path: Path) -> None:
    images.use("drop-in")
    options = f"--volume={tmp_path}:/bitnami/etcd", f"--env=ETCD_ROOT_PASSWORD={WORD}"
    script = f"{SCRIPTS}/setup.sh; chown -R etcd:etcd /bitnami/etcd; "
    script += f"exec {SCRIPTS}/entrypoint.sh {SCRIPTS}/run.sh"
    with images.member([*images.entry, "bash", "-ec", script], *options):
        assert "user name is empty" in images.etcdctl(f"--endpoints={ADDRESS}:2379 put k v")
        assert images.etcdctl(f"--user=root:{WORD} put k v") == "OK\n"
    assert (tmp_path / "data/member/wal").is_dir()


def test_kubeadms_static_pod_needs_only_another_image(
    images: Images, newest: Program, tmp_path: Path
) -> None:
    images.use("drop-in")
    kubeadm.write_files(tmp_path)
    container, pki = kubeadm.container(tmp_path), tmp_path / kubeadm.PKI
    folders = [mount["mountPath"] for mount in container["volumeMounts"]]
    mounts = [f"--volume={tmp_path}{folder}:{folder}" for folder in folders]
    manifest = tmp_path / kubeadm.MANIFEST
    manifest.write_text(re.sub(r"(hostPath:\s+path: )", rf"\1{tmp_path}", manifest.read_text()))
    login = f"--endpoints=https://127.0.0.1:2379 --cacert={pki}/etcd/ca.crt"
    login += f" --cert={pki}/apiserver-etcd-client.crt --key={pki}/apiserver-etcd-client.key"
    go = f"--volume={Path(newest.argv[0]).resolve().parent}:/go:ro"
    with images.member(["/go/etcd", *container["command"][1:]], *mounts, go):
        assert images.etcdctl(f"{login} put k kept") == "OK\n"
        asked = images.outside(CORUM, "doctor", "--move", f"--settings={manifest}")
        assert "node can be swapped." in asked.stdout, asked
        steps = asked.stdout.partition("Next:")[2].partition("The way back:")[0]
        path = f"PATH={Path(CORUM).parent}:$PATH"
        assert not images.outside("sh", "-ec", f"cd {tmp_path}; {path}{steps}").returncode
    assert kubeadm.container(tmp_path) == container | {"image": "REGISTRY/corum:drop-in"}
    with images.member(container["command"], *mounts):  # a pod's command replaces the entry point
        assert images.etcdctl(f"{login} get k") == "k\nkept\n"
        for probe in ("livenessProbe", "readinessProbe"):
            url = f"http://127.0.0.1:2381{container[probe]['httpGet']['path']}"
            assert not images.outside("curl", "--fail", url).returncode
