"""Autobase's own role `etcd`, with the archive in the place of etcd's, as the manual says.

CORUM_TEST_AUTOBASE names a checkout of github.com/vitabaks/autobase. No registry that the tests
use has it.
"""

import json
import os
import re
import subprocess
import sys
import threading
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from install.machines import Machines
from install.test_ansible import settings
from support.servers import REPOSITORY

pytestmark = [pytest.mark.long, pytest.mark.process, pytest.mark.timeout(3_000)]
ALL = (1, 2, 3)
PLAY = """
- hosts: etcd_cluster
  pre_tasks:
    - ansible.builtin.set_fact: # the machines have no mirror, and only a zip would need unzip
        packages: { tar: [], unzip: [] }
        cacheable: true
  roles: [vitabaks.autobase.etcd]
"""


def test_autobase_installs_a_cluster_from_the_archive(
    machines: Machines, archive: Path, tmp_path: Path
) -> None:
    if not (checkout := os.environ.get("CORUM_TEST_AUTOBASE")):
        pytest.skip("does not apply: CORUM_TEST_AUTOBASE names no checkout")
    (collections := tmp_path / "collections/ansible_collections/vitabaks").mkdir(parents=True)
    (collections / "autobase").symlink_to(Path(checkout, "automation"))
    hosts = {f"10.0.0.{number}": {"bind_address": f"10.0.0.{number}"} for number in ALL}
    (tmp_path / "inventory.json").write_text(json.dumps({"etcd_cluster": {"hosts": hosts}}))
    (tmp_path / "ansible.cfg").write_text(settings(machines, tmp_path))
    (tmp_path / "play.yml").write_text(PLAY)
    manual = (REPOSITORY / "docs/operating/install.md").read_text()
    variable = re.search(r"^(\w+): https://.*\.tar\.gz$", manual, re.MULTILINE)[1]
    files = partial(SimpleHTTPRequestHandler, directory=archive.parent)

    machines.control("up", *ALL)
    with machines.on_bridge(), ThreadingHTTPServer(("10.0.0.254", 8000), files) as mirror:
        threading.Thread(target=mirror.serve_forever).start()
        variables = {
            variable: f"http://10.0.0.254:8000/{archive.name}",
            "tls_cert_generate": False,  # that role needs further collections
            "ansible_virtualization_type": "container",  # or the unit gets the top priority
        }
        words = ["--inventory=inventory.json", f"--extra-vars={json.dumps(variables)}", "play.yml"]
        try:
            subprocess.run(
                [Path(sys.executable).with_name("ansible-playbook"), *words],
                cwd=tmp_path,
                env={
                    "PATH": os.environ["PATH"],
                    "LANG": "C.UTF-8",
                    "ANSIBLE_COLLECTIONS_PATH": str(tmp_path / "collections"),
                },
                stdin=subprocess.DEVNULL,
                check=True,
            )
        finally:
            mirror.shutdown()
    machines.run(1, "etcdctl put key kept; etcd --version | grep corum")
    machines.run(2, "rm -r /tmp/corum-*; systemctl restart etcd")
    machines.wait(2, "etcdctl get key | grep kept")
