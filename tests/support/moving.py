"""Changes the members of a running cluster, and compares their data."""

import contextlib
import http.client
import json
from base64 import b64decode, b64encode
from typing import Any

from support.clusters import Cluster, call
from support.servers import Program, Server
from support.waiting import until


def encoded(text: str) -> str:
    """Encode a text for the JSON gateway."""
    return b64encode(text.encode()).decode()


def decoded(text: str) -> str:
    """Decode a text from the JSON gateway."""
    return b64decode(text).decode()


def put(server: Server, key: str, value: str) -> bool:
    """Put a key, and return whether the write was acknowledged."""
    return bool(call(server, "kv/put", {"key": encoded(key), "value": encoded(value)}))


def get(server: Server, key: str) -> str | None:
    """A linearizable read."""
    kvs = call(server, "kv/range", {"key": encoded(key)}).get("kvs")
    return decoded(kvs[0]["value"]) if kvs else None


def same_hash(cluster: Cluster) -> int:
    """Check that all running members have the same HashKV, and return the revision compared."""
    alive = [m for m in cluster.members.values() if m.alive()]
    found = until(lambda: call(alive[0], "kv/range", {"key": encoded("none")}).get("header"))
    revision = int(found["revision"])

    def hash_of(server: Server) -> Any:
        connection = http.client.HTTPConnection("127.0.0.1", server.peer_port, timeout=10)
        with contextlib.closing(connection):
            connection.request("GET", "/members/hashkv", json.dumps({"revision": revision}))
            response = connection.getresponse()
            text = response.read()
        if response.status != 200:  # it has not applied the revision yet
            return None
        body = json.loads(text)
        return body["hash"], body.get("compact_revision", 0)

    hashes = {m.name: until(lambda m=m: hash_of(m)) for m in alive}
    assert len(set(hashes.values())) == 1, f"revision {revision}: {hashes}"
    return revision


def members(server: Server) -> list[dict[str, Any]]:
    """Return this member's view of the member list."""
    found = until(lambda: call(server, "cluster/member/list", {}).get("members"))
    return list(found)


def lead(cluster: Cluster, server: Server) -> None:
    """Transfer the leadership to this member."""
    wanted = id_of(server)

    def leads() -> bool:
        leader = cluster.leader()
        if leader is not server:  # Raft gives a transfer up after an election timeout
            call(leader, "maintenance/transfer-leadership", {"targetID": wanted})
        return leader is server

    until(leads)


def id_of(server: Server) -> str:
    """The member's id, decimal."""
    response = until(lambda: call(server, "maintenance/status", {}).get("header"))
    return str(response["member_id"])


def add(
    cluster: Cluster, program: Program, name: str, *flags: str, learner: bool = False
) -> Server:
    """Add a member to the cluster, start it, and wait until it has joined."""
    others = [m for m in cluster.members.values() if m.alive()]
    server = cluster.add(program, name, *flags)
    request = {"peerURLs": [server.peer_url], "isLearner": learner}
    until(lambda: call(others[0], "cluster/member/add", request))
    if learner:
        cluster.spawn(name, "existing")
        until(lambda: any(m.get("name") == name for m in members(others[0])))
    else:
        cluster.start([name], "existing")
    return server


def remove(cluster: Cluster, name: str) -> None:
    """Remove a member from the cluster, and stop it."""
    gone = cluster.members[name]
    others = [m for m in cluster.members.values() if m is not gone and m.alive()]
    listed = members(others[0])
    number = next(
        m["ID"] for m in listed if m.get("name") == name or gone.peer_url in m["peerURLs"]
    )
    until(lambda: call(others[0], "cluster/member/remove", {"ID": number}))
    del cluster.members[name]
    if gone.alive():
        gone.stop()


def replace(cluster: Cluster, name: str, program: Program, *flags: str) -> Server:
    """Remove a member, then add a new one."""
    remove(cluster, name)
    return add(cluster, program, f"{name}2", *flags)
