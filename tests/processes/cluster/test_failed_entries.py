"""`--unsafe-skip-entry` never makes members differ (docs/operating/failed-entries.md)."""

import pytest

from support.build import put
from support.clusters import Cluster, call
from support.rpc import Client
from support.servers import Program

pytestmark = pytest.mark.process
START_S = 60


def test_an_entry_applied_by_another_member_is_not_skipped(
    cluster: Cluster, our_program: Program
) -> None:
    """A member that alone cannot apply an entry has to be replaced."""
    names = ("a", "b", "c")
    for name in names:
        cluster.add(our_program, name)
    for name in names:
        cluster.spawn(name)
    for member in cluster.members.values():
        member.wait_ready(START_S)
    leader = cluster.leader()
    behind = next(member for member in cluster.members.values() if member is not leader)
    behind.kill()
    with Client(leader.endpoint) as client:
        client.call("KV/Put", put("a", "b"))
    index = call(leader, "maintenance/status", {})["raftAppliedIndex"]
    behind.flags = [*behind.flags, f"--unsafe-skip-entry={index}-00000000"]
    behind.spawn()
    assert behind.wait(START_S) == 1
    assert "has applied that entry" in behind.log()
