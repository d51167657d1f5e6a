"""Describes how far a member's data reaches. `corum recover` reads that on the peer port."""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import fields
from typing import Any, Final, Literal

from corum import _transport
from corum.backend import schema
from corum.common.values import value
from corum.daemon.blocking_http import ask_all
from corum.datadir.markers import changed_ns, created_ns
from corum.datadir.stopped import request_of
from corum.membership.lineage import STANDING_PATH, Lineage, Successor
from corum.membership.members import Member
from corum.pb import raft_internal
from corum.raft import Entry
from corum.server.core.space import CORRUPT
from corum.server.node import Node
from corum.v2store import KEYS_PREFIX
from corum.v2store.store import Store as V2Store

ASK_MS: Final = 2_000
DECODED_MAX: Final = 1_000
"""Unapplied entries beyond this number count as writes without being decoded."""
IS_CORRUPT: Final = "it has the alarm CORRUPT"
_NO_WRITES: Final = (
    "range", "auth_status", "authenticate", "auth_user_get", "auth_user_list", "auth_role_get",
    "auth_role_list", "lease_checkpoint", "cluster_version_set", "cluster_member_attr_set",
)  # fmt: skip

State = Literal["running", "waiting", "stopped", "foreign", "backup"]
"""A member is "waiting" in `corum member run`. Go etcd and earlier releases are "foreign"."""


@value
class Standing:
    """One copy of a cluster's data."""

    name: str
    state: State
    cluster: int = 0
    """0 if there is no data."""
    member: int = 0
    revision: int = 0
    """0 if it is unknown."""
    unapplied: int = 0
    """The writes in the log beyond `revision`. They may have been acknowledged."""
    term: int = 0
    index: int = 0
    """With `term`, the end of the log."""
    time_ns: int = 0
    """When the data last changed, by its machine's clock; 0 if that is unknown."""
    created_ns: int = 0
    """The time of its oldest file; 0 if that is unknown."""
    has_leader: bool = False
    has_v2_keys: bool = False
    returns: bool = False
    """Whether it was started by `corum member run`, and so can rejoin by itself."""
    fault: str = ""
    """Why the data is not to be trusted."""
    lineage: Lineage = Lineage()
    members: tuple[Member, ...] = ()
    removed: tuple[int, ...] = ()
    """The ids of the members that were removed from its cluster, or from one that it replaces."""
    successor: Successor | None = None
    """The recovered cluster that this member waits for, or is about to start."""

    @property
    def reach(self) -> int:
        """The revision that the data has if each unapplied write makes one."""
        return self.revision + self.unapplied

    @property
    def is_learner(self) -> bool:
        return any(one.id == self.member and one.is_learner for one in self.members)

    def replaces(self, other: Standing) -> bool:
        is_covered = self.lineage.covers(other.cluster, other.created_ns)
        return is_covered and self.cluster != other.cluster

    def is_related_to(self, other: Standing) -> bool:
        """Whether both belong to one cluster, or to recoveries of it."""
        own = {self.cluster, *self.lineage.replaced} - {0}
        return not own.isdisjoint((other.cluster, *other.lineage.replaced))

    def is_rival_of(self, other: Standing) -> bool:
        """Whether two clusters are related, and neither replaces the other."""
        is_settled = self.cluster == other.cluster or self.replaces(other) or other.replaces(self)
        return self.is_related_to(other) and not is_settled

    def encode(self) -> str:
        found = {field.name: getattr(self, field.name) for field in fields(self)}  # type: ignore
        found["members"] = [json.loads(member.to_json()) for member in self.members]
        found["lineage"] = self.lineage.encode()
        found["successor"] = self.successor and self.successor.to_json()
        return json.dumps(found)

    @staticmethod
    def decode(text: bytes) -> Standing | None:
        """Return None if the text is something else. Later releases may add fields."""
        with suppress(ValueError, KeyError, TypeError):
            sent: Any = json.loads(text)
            found = {field.name: sent[field.name] for field in fields(Standing)}  # type: ignore
            found["lineage"] = Lineage.decode(str(found["lineage"]))
            found["removed"] = tuple(found["removed"])
            found["members"] = tuple(Member.from_json(json.dumps(m)) for m in found["members"])
            found["successor"] = found["successor"] and Successor.from_json(found["successor"])
            return Standing(**found)
        return None


def ask(
    peer_urls: Sequence[str], tls: _transport.ClientTls | None, local_address: str | None
) -> dict[str, Standing]:
    """Return the answers of those URLs that give one in time."""
    answers = ask_all(peer_urls, STANDING_PATH, ASK_MS, tls, local_address)
    return {url: found for url, answer in answers if (found := Standing.decode(answer.body))}


def of_node(node: Node, *, returns: bool) -> Standing:
    """Describe a running member."""
    log, members, config = node.raft.log, node.members, node.context.config
    first = max(node.state.backend_position[0] + 1, log.first_index())
    last = min(log.last_index, first + DECODED_MAX)
    decoded = log.slice(first, last + 1) if first <= last else []
    return Standing(
        name=config.name,
        state="running",
        cluster=members.cluster,
        member=members.local,
        revision=node.stores.kv.revision,
        unapplied=count_writes(decoded) + log.last_index - last,
        term=log.last_term(),
        index=log.last_index,
        time_ns=changed_ns(config.backend_path),
        created_ns=created_ns(config.backend_path),
        has_leader=node.state.leader != 0,
        has_v2_keys=has_v2_keys(node.v2.store),
        returns=returns,
        fault=IS_CORRUPT if node.stores.alarms.get(members.local, CORRUPT) else "",
        lineage=lineage_of(node),
        members=tuple(members),
        removed=tuple(members.removed),
    )


def lineage_of(node: Node) -> Lineage:
    return Lineage.decode(node.context.backend.get(schema.META, schema.REPLACES))


def count_writes(entries: Sequence[Entry]) -> int:
    """Count the entries that may change keys, leases or users."""
    return sum(map(_is_write, entries[:DECODED_MAX])) + len(entries[DECODED_MAX:])


def _is_write(entry: Entry) -> bool:
    try:
        request = request_of(entry)
    except ValueError:
        return False
    if isinstance(request, raft_internal.InternalRaftRequest):
        return not any(map(request.HasField, _NO_WRITES))
    return request is not None and request.path.startswith(f"{KEYS_PREFIX}/")


def has_v2_keys(store: V2Store) -> bool:
    root = store.tree.find_or_none(KEYS_PREFIX, 0)
    return bool(root and root.children)
