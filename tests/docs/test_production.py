"""docs/operating/production.md runs as printed, in a network namespace of its own."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from support.scripts import printed
from support.servers import REPOSITORY

PAGE = (REPOSITORY / "docs/operating/production.md").read_text()
UNIT = (REPOSITORY / "tools/debian/corum.service").read_text()
ISOLATED = ("unshare", "--map-root-user", "--net")
TIMEOUT_S = 800

SSH = """#!/bin/bash
# A machine is a mount namespace with its own /var/lib/etcd, in which systemd seems to run.
export DISK=$PWD/$1
mkdir -p "$DISK"
exec unshare --mount bash -ec '
  mount -t tmpfs none /run; mount -t tmpfs none /var/lib
  mkdir -p /run/systemd/system /var/lib/etcd; mount --bind "$DISK" /var/lib/etcd
  eval "$*"' - "${@:2}"
"""
SYSTEMCTL = """#!/bin/bash
case $1 in
  is-active) exit 3 ;;
  start) %s < /dev/null >> "$DISK.log" 2>&1 & ;;
esac
"""

pytestmark = [pytest.mark.process, pytest.mark.slow, pytest.mark.timeout(TIMEOUT_S)]


@pytest.fixture(autouse=True)
def _namespaces() -> None:
    if not shutil.which("ip") or subprocess.run([*ISOLATED, "true"], check=False).returncode:
        pytest.skip("needs ip and user namespaces")


def test_the_four_commands_give_a_secure_cluster(tmp_path: Path) -> None:
    """Stand-ins play ssh, and a systemd that runs the command of the package's unit."""
    [block] = re.findall(r"```console\n(.*?)```", PAGE, re.DOTALL)
    commands = [line.removeprefix("m1$ ") for line in block.splitlines()]
    assert len(commands) == 4
    [start] = re.findall(r"^ExecStart=/usr/bin/(.*)", UNIT, re.M)
    (tmp_path / "bin").mkdir()
    for name, text in (("ssh", SSH), ("systemctl", SYSTEMCTL % start)):
        (tmp_path / "bin" / name).write_text(text)
        (tmp_path / "bin" / name).chmod(0o755)
    script = [
        "set -eu -o pipefail; PATH=$PWD/bin:$PATH; ip link set lo up",
        *(f"ip address add 10.0.0.{number}/32 dev lo" for number in (1, 2, 3)),
        *(f"ssh m1 '{command}'" for command in commands),
        "ssh m3 corum doctor --json || test $? = 3",
        "ssh m1 corum init --address 10.0.0.1 || true",
        "etcdctl --endpoints https://10.0.0.2:2379 --cacert app/ca.crt get k || echo no stranger",
        "set -a; . app/env; etcdctl put /app/k v; etcdctl put /k v || true; etcdctl member list",
    ]
    text = printed("\n".join(script), tmp_path, ISOLATED, TIMEOUT_S)
    assert text.count("The member runs as the service corum.") == 3
    assert '"answered": 3' in text
    for expected in ("has been used", "no stranger", "\nOK\n", "permission denied"):
        assert expected in text
    assert len(re.findall(r"started, .*:2379, false", text)) == 3
    assert '"user": "app"' in "".join(log.read_text() for log in tmp_path.glob("m?/audit.log"))


@pytest.mark.long
def test_the_trial_on_one_machine_runs(tmp_path: Path) -> None:
    script = "\n".join(re.findall(r"```sh\n(.*?)```", PAGE, re.DOTALL))
    # It ends with 3 for warnings, and a machine that runs tests may have a busy disk.
    script = script.replace("corum doctor\n", "corum doctor || test $? = 3\n")
    text = printed(f"set -eu; ip link set lo up\n{script}", tmp_path, ISOLATED, TIMEOUT_S)
    assert "refused, as it should be" in text
    assert text.count("authority is replaced") == 2
    assert text.endswith("/app/greeting\nhello\n")
