"""The examples of the pages on capacity and disks, on a home that has their trouble."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from support.homes import free_ports
from support.scripts import printed
from support.servers import REPOSITORY

TIMEOUT_S = 400
HOME = """set -eu
trap 'kill $(jobs -p) || true; wait' EXIT
export CORUM_HOME=m1
systemctl() {
  if [ $1 = stop ]; then kill $member; wait $member || true; return; fi
  corum member run 2>> m1.log & member=$!
  until ctl get k; do sleep 0.5; done
}
ctl() { (set -a; . m1/client.env; etcdctl "$@"); }
corum init --address 127.0.0.11 --port %d
echo ETCD_QUOTA_BACKEND_BYTES=1500000 >> m1/etcd.env
systemctl start
"""
pytestmark = [pytest.mark.process, pytest.mark.slow, pytest.mark.timeout(TIMEOUT_S)]


def run(page: str, before: str, after: str, folder: Path) -> str:
    text = (REPOSITORY / "docs/operating" / page).read_text().replace("/var/lib/etcd", "m1")
    blocks = re.findall(r"```sh\n(.*?)```", text.replace("recover --", "recover --yes --"), re.S)
    script = "\n".join([HOME % free_ports(), before, *blocks, after])
    return printed(script, folder, timeout_s=TIMEOUT_S)


def test_a_full_database_takes_writes_again(tmp_path: Path) -> None:
    fill = "while printf %0700000d 1 | ctl put old/k; do :; done"
    said = run("capacity.md", fill, "printf %0700000d 1 | ctl put k", tmp_path)
    assert "database space exceeded" in said
    assert "Finished defragmenting" in said


@pytest.mark.long
def test_a_home_goes_on_with_what_was_salvaged(tmp_path: Path) -> None:
    damage = """printf 'needle%09000d' 1 | ctl put /app/config; ctl put intact yes
    systemctl stop
    file=m1/data/member/snap/db.lmdb
    for at in $(grep -abo needle $file | cut -d: -f1); do
      printf N | dd of=$file bs=1 seek=$at conv=notrunc
    done
    systemctl start"""
    said = run("disks.md", damage, "systemctl start; ctl get intact", tmp_path)
    assert "it is damaged" in said
    assert 'Lost key "/app/config"' in said
    assert "intact\nyes\n" in said
