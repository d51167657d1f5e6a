"""The log holds only the usual encoding of a request, because Go etcd crashes on some others."""

from __future__ import annotations

import pytest

from corum.pb import raft_internal, rpc
from corum.pb.wire import bytes_field
from corum.sim.workloads.sessions import INDEX

from .cluster_scenes import ClusterScene

TOO_LONG = b"\xff" * 9 + b"\x7f"
"""The number -1 with six bits too many."""
PUT = b"\x0a\x01k\x12\x01v"
REQUESTS = {
    "KV/Put": PUT + b"\x18" + TOO_LONG,
    "KV/DeleteRange": b"\x0a\x01k\x18" + TOO_LONG,
    "KV/Txn": bytes_field(2, bytes_field(2, PUT + b"\x78" + TOO_LONG)),
    "KV/Compact": b"\x08" + TOO_LONG,
    "Lease/LeaseGrant": b"\x08" + TOO_LONG + b"\x10\x05",
    "Lease/LeaseRevoke": b"\x08" + TOO_LONG,
    "Maintenance/Alarm": b"\x10" + TOO_LONG,
    "Auth/RoleAdd": rpc.AuthRoleAddRequest(name="r").SerializeToString(),
    "Auth/RoleGrantPermission": b"\x0a\x01r" + bytes_field(2, b"\x12\x01k\x78" + TOO_LONG),
    "Auth/UserAdd": b"\x0a\x01u" + bytes_field(3, b"\x08" + TOO_LONG),
    "Auth/UserList": b"",
}


@pytest.mark.parametrize(
    "extra",
    [b"", b"\x78" + TOO_LONG, b"\x0d\x01\x02\x03\x04", b"\x7b\x7c"],
    ids=["nothing", "an unknown field", "a field of the wrong type", "a group"],
)
def test_unusual_bytes_of_a_client_stay_out_of_the_log(extra: bytes) -> None:
    scene = ClusterScene(members=1)
    leader = scene.leader
    storage = leader.node.raft_storage
    for name, message in REQUESTS.items():
        before, method = storage.last_index(), INDEX[f"/etcdserverpb.{name}"]
        leader.network.unary(method, message + extra, lambda _: None, lambda *_: None)
        scene.wait(0.1)
        (entry,) = storage.entries(before + 1, storage.last_index() + 1)
        usual = raft_internal.InternalRaftRequest.FromString(entry.data)
        usual.DiscardUnknownFields()
        assert sorted(entry.data) == sorted(usual.SerializeToString()), name  # fields in any order
        assert TOO_LONG not in entry.data
