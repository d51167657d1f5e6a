"""The container images, built and run by buildah on a base that debootstrap has made.

The containers share a network of their own, which has only loopback and `ADDRESS`.
"""

import os
import re
import shutil
import signal
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import pytest

from support import kubeadm
from support.homes import CORUM
from support.kubeadm import ADDRESS
from support.servers import REPOSITORY, Program, plain_environment
from support.tools import need
from support.waiting import WAIT_S, until

pytestmark = [pytest.mark.long, pytest.mark.timeout(3_000)]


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
