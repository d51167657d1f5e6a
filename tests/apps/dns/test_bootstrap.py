"""A Go etcd cluster bootstraps from SRV records that are stored in another etcd."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from support.scripts import printed

pytestmark = [pytest.mark.process, pytest.mark.compat, pytest.mark.slow]

# Programs ask /etc/resolv.conf's server at port 53, so they get a network and a file of their own.
SCRIPT = """
set -eu
ip link set lo up
echo nameserver 127.0.0.1 > resolv.conf
mount --bind resolv.conf /etc/resolv.conf

etcd --log-level=error &
until etcdctl endpoint health 2> /dev/null; do :; done
corum dns --zone corum.test --listen 127.0.0.1 &
etcdctl put /skydns/test/corum/etcd '{"host": "127.0.0.1"}'
for n in 1 2 3; do
  etcdctl put /skydns/test/corum/_tcp/_etcd-server/$n \\
    '{"host": "etcd.corum.test", "port": '${n}2380'}'
done
corum dns register _etcd-client._tcp.corum.test etcd.corum.test --port 22379 --keep

for n in 1 2 3; do
  url=http://etcd.corum.test:${n}2380
  "$GO/etcd" --name m$n --discovery-srv corum.test --initial-advertise-peer-urls $url \\
    --listen-peer-urls http://127.0.0.1:${n}2380 --listen-client-urls http://127.0.0.1:${n}2379 \\
    --advertise-client-urls http://etcd.corum.test:${n}2379 --log-level=error &
done
until "$GO/etcdctl" --discovery-srv corum.test --insecure-discovery endpoint health 2> /dev/null
do :; done
"$GO/etcdctl" --discovery-srv corum.test --insecure-discovery member list
"""


def test_go_etcd_bootstraps_from_the_srv_records(tmp_path: Path, go_tools: Path) -> None:
    """`--discovery-srv` of unmodified etcd and etcdctl, both with Go's own resolver."""
    own = ["unshare", "--user", "--map-root-user", "--net", "--mount"]
    if not (shutil.which("unshare") and shutil.which("ip")):
        pytest.skip("no unshare or ip")
    if subprocess.run([*own, "true"], capture_output=True, check=False).returncode:
        pytest.skip("no namespaces for this user")
    text = printed(SCRIPT, tmp_path, own, GO=str(go_tools))
    members = re.findall(r"started, (m\d), (http://etcd\.corum\.test:\d2380)", text)
    assert sorted(members) == [(f"m{n}", f"http://etcd.corum.test:{n}2380") for n in (1, 2, 3)]
