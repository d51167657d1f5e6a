"""Go followers forward some calls to a corum leader, and trust the shape of its answers."""

import pytest

import corum
from support.clusters import Cluster
from support.moving import lead
from support.servers import Program
from support.waiting import WAIT_S

pytestmark = [pytest.mark.compat, pytest.mark.process, pytest.mark.slow]


@pytest.mark.parametrize("go", ["go_program", "newest"])
def test_lease_calls_through_a_go_follower_are_answered(
    cluster: Cluster, our_program: Program, go: str, request: pytest.FixtureRequest
) -> None:
    leader = cluster.add(our_program, "corum")
    follower = cluster.add(request.getfixturevalue(go), "go")
    cluster.start(["corum", "go"])
    lead(cluster, leader)
    with corum.Client(follower.endpoint, timeout_s=WAIT_S / 2) as client:
        lease = client.lease(600).lease_id
        client.put("key", lease=lease)
        assert client.renew(lease) == 600
        found = client.time_to_live(lease, keys=True)
    assert (found.granted_s, found.keys) == (600, (b"key",))
