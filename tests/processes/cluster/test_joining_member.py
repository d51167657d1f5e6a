"""A member that has just started does not know the cluster's users yet."""

from __future__ import annotations

import json

import pytest

from support import servers
from support.clusters import Cluster
from support.talk import Talk
from support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.slow]


def test_a_joining_member_refuses_unauthenticated_clients(
    cluster: Cluster, our_program: servers.Program
) -> None:
    """Its first callers wait until it has caught up, and are then authenticated."""
    first = cluster.add(our_program, "first")
    cluster.start(["first"])
    with Talk(first.endpoint) as talk:
        root, _ = talk.with_users()
        newcomer = cluster.add(our_program, "newcomer")
        talk.call("Cluster/MemberAdd", root, peerURLs=[newcomer.peer_url])
        cluster.spawn("newcomer", "existing")
        nobody = f"http://127.0.0.1:{servers.free_port()}"
        learner = json.dumps({"peerURLs": [nobody], "isLearner": True}).encode()

        def asked(path: str) -> tuple[int, bytes] | None:
            try:
                return newcomer.http("POST", path, learner)
            except OSError:  # it does not listen yet
                return None

        status, text = until(lambda: asked("/v3/cluster/member/add"))
        assert (status, json.loads(text)["message"]) == (400, "etcdserver: user name is empty")
        assert asked("/v2/members") == (401, b'{"message":"Insufficient credentials"}')
        assert len(talk.call("Cluster/MemberList", root).members) == 2
