"""The container image, built and run by buildah on a base that debootstrap has made."""

import json
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from support.servers import REPOSITORY, free_port
from support.tools import need
from support.waiting import WAIT_S, until

pytestmark = [pytest.mark.long, pytest.mark.timeout(3_000)]


class Image:
    """Its storage is in `folder`. With `--isolation=chroot`, it needs no container runtime."""

    def __init__(self, folder: Path, base: Path, package: Path) -> None:
        self._buildah = [need("buildah"), "--storage-driver=vfs"]
        self._buildah += [f"--root={folder}/storage", f"--runroot={folder}/run"]
        self.call("from", "--name=base", "scratch")
        self.call("add", "base", base, "/")
        self.call("commit", "--rm", "base", "localhost/base")
        (folder / "context/dist").mkdir(parents=True)
        shutil.copy(package, folder / "context/dist")
        for name in ("Containerfile", ".dockerignore"):
            shutil.copy(REPOSITORY / name, folder / "context")
        options = ("--isolation=chroot", "--pull-never", "--build-arg=BASE=localhost/base")
        self.call("build", *options, "--tag=localhost/corum", folder / "context")
        self.call("from", "--pull-never", "--name=member", "localhost/corum")
        described = json.loads(self.call("inspect", "--type=image", "localhost/corum"))
        self._entry = described["OCIv1"]["config"]["Entrypoint"]

    def call(self, *words: object) -> str:
        return subprocess.check_output([*self._buildah, *map(str, words)], text=True)

    def command(self, *words: str, options: tuple[str, ...] = ()) -> list[object]:
        """Return the counterpart of `podman run OPTIONS corum WORDS`."""
        run = ("run", "--isolation=chroot", *options, "member", "--")
        return [*self._buildah, *run, *self._entry, *words]

    def run(self, *words: str, options: tuple[str, ...] = ()) -> subprocess.CompletedProcess[str]:
        argv = self.command(*words, options=options)
        return subprocess.run(argv, capture_output=True, text=True, timeout=2 * WAIT_S)


def addresses(port: int) -> list[str]:
    client, peer = f"http://127.0.0.1:{port}", f"http://127.0.0.1:{free_port()}"
    flags = [f"--listen-client-urls={client}", f"--advertise-client-urls={client}"]
    flags += [f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"]
    return [*flags, f"--initial-cluster=default={peer}"]


@contextmanager
def member(image: Image, log: Path, *options: str) -> Iterator[str]:
    """Run a member, and yield etcdctl's flag for it."""
    port = free_port()
    argv = image.command(*addresses(port), options=options)
    with (
        log.open("wb") as output,
        subprocess.Popen(argv, stdout=output, stderr=output, process_group=0) as process,
    ):
        try:
            until(
                lambda: "serving client traffic" in log.read_text() or process.poll() is not None,
                complaint=log.read_text,
                timeout_s=2 * WAIT_S,
            )
            assert process.poll() is None, log.read_text()
            yield f"--endpoints=127.0.0.1:{port}"
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGTERM)


def test_the_image_serves_with_any_user_and_says_what_a_volume_needs(
    debian: Path, package: Path, tmp_path: Path
) -> None:
    image, volume = Image(tmp_path, debian, package), tmp_path / "volume"
    for words in (["--version"], ["etcd", "--version"], ["/usr/local/bin/etcdctl", "version"]):
        assert "version: 3." in image.run(*words).stdout.lower()
    assert not image.run("test", "-s", "/etc/ssl/certs/ca-certificates.crt").returncode
    assert image.run("id", "--user", "--name").stdout == "etcd\n"

    volume.mkdir(mode=0o755)
    mount = f"--volume={volume}:/var/lib/etcd"
    refused = image.run(*addresses(free_port()), options=(mount,))
    assert refused.returncode
    assert "chown -R 100:101" in refused.stderr
    os.chown(volume, 100, 101)
    for options in ((mount,), ("--user=1000680000:0",)):
        with member(image, tmp_path / "log", *options) as endpoint:
            put = image.run("etcdctl", endpoint, "--command-timeout=60s", "put", "k", "v")
            assert put.stdout == "OK\n", put.stderr
    assert (volume / "default/member/snap").is_dir()
