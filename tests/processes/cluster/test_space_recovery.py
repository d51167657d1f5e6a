"""Space recovery is on by default, also on a member that joins a running cluster."""

import pytest

from support import servers
from support.clusters import Cluster, call
from support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.slow]


def test_a_member_that_joined_later_ends_its_own_alarm(tmp_path):
    cluster = Cluster(tmp_path)
    try:
        first = cluster.add(servers.ours(), "first")
        cluster.start(["first"])
        second = cluster.add(servers.ours(), "second")
        added = call(first, "cluster/member/add", {"peerURLs": [second.peer_url]})
        cluster.start(["second"], "existing")
        alarm = {"action": "ACTIVATE", "memberID": added["member"]["ID"], "alarm": "NOSPACE"}
        assert call(first, "maintenance/alarm", alarm)["alarms"]
        until(lambda: list(call(first, "maintenance/alarm", {})) == ["header"])
    finally:
        for member in cluster.members.values():
            member.kill()
