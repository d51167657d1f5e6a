"""Clients whose endpoints lead to a learner, as they do while a member is replaced."""

from collections.abc import Iterator
from pathlib import Path

import pytest

import corum
from corum import errors
from corum.recipes import Mirror
from support.clusters import Cluster, call
from support.load_balancers import balancing
from support.servers import Program
from support.waiting import WAIT_S, until

pytestmark = pytest.mark.process


@pytest.fixture(scope="module")
def endpoints(
    our_program: Program, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[list[str]]:
    """The endpoints of a voter and a learner."""
    cluster = Cluster(tmp_path_factory.mktemp("learners"))
    try:
        voter = cluster.add(our_program, "voter")
        cluster.start(["voter"])
        learner = cluster.add(our_program, "learner")
        assert call(
            voter, "cluster/member/add", {"peerURLs": [learner.peer_url], "isLearner": True}
        )
        cluster.spawn("learner", "existing")
        until(lambda: call(learner, "maintenance/status", {}).get("isLearner"))
        yield [voter.endpoint, learner.endpoint]
    finally:
        for member in cluster.members.values():
            member.kill()


def test_a_client_whose_only_endpoint_is_a_learner_gets_its_refusal(endpoints: list[str]) -> None:
    client = corum.Client(endpoints[1], timeout_s=WAIT_S)
    with client, pytest.raises(errors.NOT_SUPPORTED_FOR_LEARNER):
        client.put("alone", "")


def test_a_refused_write_goes_to_another_endpoint(endpoints: list[str]) -> None:
    for version in range(1, 9):
        with corum.Client(endpoints[::-1], timeout_s=WAIT_S) as client:
            client.put("several", "")
            assert client.get("several").version == version


def test_a_mirror_survives_a_learner_behind_nginx(endpoints: list[str], tmp_path: Path) -> None:
    with (
        balancing("nginx", tmp_path, endpoints[:1]) as nginx,
        corum.Client(nginx.endpoint, timeout_s=WAIT_S) as client,
        corum.Client(endpoints[0], timeout_s=WAIT_S) as writer,
        Mirror(client, "mirrored") as mirror,
    ):
        mirror.wait_revision(writer.put("mirrored", "before").header.revision, WAIT_S)
        nginx.kill()
        nginx.upstreams = endpoints  # calls alternate between them
        nginx.start()
        mirror.wait_revision(writer.put("mirrored", "after").header.revision, WAIT_S)
