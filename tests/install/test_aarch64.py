"""The archive for aarch64, and so the wheel in it, under qemu's emulation of one process."""

import os
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from corum.common.versions import CORUM_VERSION
from install.archives import conda, unpack
from support import production
from support.installations import output
from support.servers import REPOSITORY, Program

pytestmark = [pytest.mark.long, pytest.mark.process, pytest.mark.timeout(6_000)]


@pytest.fixture(scope="module")
def emulated(dist: Path, tmp_path_factory: pytest.TempPathFactory) -> Program:
    """The archive's `etcd`, on glibc 2.28."""
    if os.uname().machine != "x86_64":
        pytest.skip("does not apply: this machine needs no emulation")
    folder = tmp_path_factory.mktemp("aarch64")
    top = unpack(dist / f"corum-{CORUM_VERSION}-linux-arm64.tar.gz", folder / "unpacked")
    qemu = conda("qemu", "qemu-execve-aarch64") / "bin/qemu-execve-aarch64"
    glibc = conda("glibc-aarch64", "--no-deps", "sysroot_linux-aarch64=2.28")
    variables = [f"QEMU_LD_PREFIX={glibc}/aarch64-conda-linux-gnu/sysroot", f"QEMU_EXECVE={qemu}"]
    words = shlex.join(["env", *variables, str(qemu), str(top / "etcd")])
    script = folder / "etcd"
    script.write_text(f'#!/bin/sh\nexec {words} "$@"\n')
    script.chmod(0o755)
    return Program("aarch64", (str(script),))


def test_the_wheel_runs_compiled(emulated: Program, tmp_path: Path) -> None:
    version = output((*emulated.argv, "--version"), tmp_path)
    assert "linux/arm64" in version
    assert "-compiled" in version


def test_a_member_follows_and_leads_beside_x86_64_and_go(
    emulated: Program, our_program: Program, newest: Program, tmp_path: Path
) -> None:
    """The main job: Go's etcdctl writes with TLS and a login, through a kill of the leader."""
    flags = ("--election-timeout=5000", "--heartbeat-interval=250")
    with production.running(tmp_path, *flags, programs=(our_program, newest, emulated)) as cluster:
        other, _, member = cluster.members.values()
        tool = Path(newest.argv[0]).with_name("etcdctl")  # 3.5.1 cannot move a leader in this way

        def etcdctl(via: production.TlsServer, *words: str) -> str:
            command = [tool, "--dial-timeout=60s", "--command-timeout=60s", *words]
            return subprocess.check_output(command, env=cluster.environment(via), text=True)

        def lead(server: production.TlsServer) -> None:
            if (leader := cluster.leader()) is not server:
                rows = [row.split(", ") for row in etcdctl(leader, "member", "list").splitlines()]
                etcdctl(leader, "move-leader", next(r[0] for r in rows if r[2] == server.name))

        for leader in (other, member):
            lead(leader)
            assert etcdctl(member, "put", f"/led-by/{leader.name}", "x") == "OK\n"
        etcdctl(member, "defrag")
        member.kill()
        assert cluster.leader() is not member
        etcdctl(other, "put", "/led-by/next", "x")
        member.start()
        keys = etcdctl(member, "get", "--prefix", "--keys-only", "/led-by/").split()
        assert keys == ["/led-by/m1", "/led-by/m3", "/led-by/next"]
        etcdctl(other, "get", "/")  # each member has applied all writes when it has answered
        etcdctl(cluster.members["m2"], "get", "/")
        rows = etcdctl(member, "endpoint", "hashkv", "--cluster").splitlines()
        assert len(rows) == 3
        assert len({row.split(", ")[1] for row in rows}) == 1


def test_the_released_samples_open(emulated: Program, tmp_path: Path) -> None:
    command = [sys.executable, "-m", "pytest", "-q", f"--basetemp={tmp_path}/samples"]
    environment = os.environ | {"CORUM_TEST_SERVER": emulated.argv[0]}
    tests = "tests/released/test_stored.py"
    subprocess.run([*command, tests], cwd=REPOSITORY, env=environment, check=True)
