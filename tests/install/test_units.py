"""The Debian package's units and scripts, as text and with stand-ins for systemd's commands."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from support.servers import REPOSITORY


@pytest.mark.parametrize("unit", ["etcd.service", "corum.service"])
def test_systemd_gives_a_rejoin_or_restore_all_the_time_it_needs(unit: str) -> None:
    general, _, service = (REPOSITORY / "tools/debian" / unit).read_text().partition("[Service]")
    assert "\nStartLimitIntervalSec=0\n" in general
    assert "\nTimeoutStartSec=infinity\n" in service
    assert "\nRestartSec=" in service, "without a limit, a crash would repeat at full speed"


def test_an_upgrade_restarts_the_services_and_waits_only_a_while(tmp_path: Path) -> None:
    """The commands that the script calls are replaced by ones that print their arguments."""
    helpers = ("deb-systemd-helper", "deb-systemd-invoke")
    for name in (*helpers, "systemctl", "dpkg-query", "getent", "install", "python3", "timeout"):
        (tmp_path / name).write_text(f'#!/bin/sh\necho {name} "$@"\n')
        (tmp_path / name).chmod(0o755)
    script = (REPOSITORY / "tools/debian/postinst").read_text()
    script = script.replace("/run/systemd/system", str(tmp_path)).replace("/usr/bin/", "")
    for folder in ("/etc/systemd/system", "/var/lib/etcd"):
        script = script.replace(folder, str(tmp_path))
    words = ["/bin/sh", "-c", script, "postinst", "configure", "0.3.0"]
    calls = subprocess.check_output(words, env={"PATH": str(tmp_path)}, text=True).splitlines()
    after_reload = calls[calls.index("systemctl daemon-reload") :]
    for unit in ("etcd", "corum", "corum-backup"):
        assert f"timeout 90 deb-systemd-invoke restart {unit}.service" in after_reload


def test_a_masked_unit_stays_masked_and_does_not_fail_the_installation(tmp_path: Path) -> None:
    """Debian's own helper works on a folder that stands for the root."""
    if not (systemctl := shutil.which("systemctl")) or not shutil.which("deb-systemd-helper"):
        pytest.skip("needs Debian with systemd's commands")
    for folder in ("bin", "etc/systemd/system", "lib/systemd/system"):
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / "bin/systemctl").symlink_to(systemctl)
    shutil.copy(REPOSITORY / "tools/debian/etcd.service", tmp_path / "lib/systemd/system")
    (mask := tmp_path / "etc/systemd/system/etcd.service").symlink_to(os.devnull)
    script = (REPOSITORY / "tools/debian/postinst").read_text() + "enable_plain_member"
    variables = {"DPKG_ROOT": str(tmp_path), "DPKG_MAINTSCRIPT_PACKAGE": "corum"}
    done = subprocess.run(["sh", "-c", script], env=os.environ | variables, capture_output=True)
    assert (done.returncode, done.stderr) == (0, b"")
    assert list(mask.parent.iterdir()) == [mask]
