"""The page on two sites, with MinIO on a third machine."""

import pytest

from support import minio, tools

from .site import Site

pytestmark = [pytest.mark.process, pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(900)]


def test_two_machines_get_a_witness_a_replacement_and_a_tiebreaker(site: Site) -> None:
    login = f"MINIO_ROOT_USER={minio.USER} MINIO_ROOT_PASSWORD={minio.SECRET}"
    server = f"{tools.need('minio')} server --quiet --address 10.0.0.5:9000 s3"
    site.run("m5", "mkdir -p s3/bucket")
    site.run("m5", f"{login} HOME=$PWD MINIO_UPDATE=off MINIO_BROWSER=off {server} &> log &")
    site.wait("m1", "curl --fail --noproxy '*' http://10.0.0.5:9000/minio/health/cluster")
    for name, text in minio.account("10.0.0.5:9000").items():
        for machine in ("m1", "m2"):
            site.run(machine, f"export {name}={text}")

    site.follow("stores.md#Use a bucket")
    site.follow("two-sites.md#Add a witness")
    site.follow("two-sites.md#Stop a machine")
    site.etcdctl("m1", "put /k 1")
    site.run("m1", f"export AWS_DEFAULT_REGION={minio.REGION}")  # this MinIO has only one login
    site.follow("two-sites.md#Revoke a lost machine's credentials")
    site.follow("two-sites.md#Replace a machine")
    site.wait("m1", "corum doctor --can-stop | grep 'keeps serving'")
    site.run("m1", "systemctl kill corum")
    assert site.etcdctl("m3", "put /k 2 --prev-kv").split() == ["OK", "/k", "1"]
    site.run("m1", "systemctl start corum")
    site.etcdctl("m1", "endpoint health --cluster")
    site.follow("two-sites.md#A third machine as tiebreaker")
    site.wait_for_voters(3)
    assert "witness" not in site.etcdctl("m1", "member list")
