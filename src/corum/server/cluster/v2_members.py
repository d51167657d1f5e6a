"""Keeps the member list in the v2 store, for v2 clients and etcd up to 3.5 (v2-store §12)."""

from __future__ import annotations

import json
from collections.abc import Callable

from corum import v2store
from corum.common.values import JsonObject
from corum.membership.members import Member, Members
from corum.pb import raftpb
from corum.v2store import Request, V2Error


class V2Members:
    """Mirrors the log's member changes in the v2 store, and reads them back."""

    def __init__(
        self, store: v2store.Store, members: Members, unix_time_ns: Callable[[], int]
    ) -> None:
        self._store = store
        self._members = members
        self._unix_time_ns = unix_time_ns

    def check_replayed(self, change: raftpb.ConfChange) -> None:
        """Validate a replayed change against the v2 store's member list, as etcd does.

        The backend's list is ahead of the log during a replay. It would reject changes that were
        accepted, and Raft would then count removed members.
        """
        then = self.members_then()
        if then.by_id:  # a snapshot without a v2 store has no member list
            check_change(then, change)

    def mirror(self, change: raftpb.ConfChange) -> None:
        """Copy the change to the v2 store.

        Unlike the backend, the v2 store also needs replayed changes.
        """
        if change.type == raftpb.ConfChangeRemoveNode:
            self.member_removed(change.node_id)
            return
        member = Member.from_json(change.context)
        if change.type == raftpb.ConfChangeUpdateNode:  # the change contains only peer URLs
            known = self.members_then().by_id.get(member.id)
            member.is_learner = known is not None and known.is_learner
        self.member_added(member)

    def member_added(self, member: Member) -> None:
        """Store a member's peer URLs where v2 clients expect them."""
        body: JsonObject = {"peerURLs": member.peer_urls}
        if member.is_learner:
            body["isLearner"] = True
        path = f"{v2store.MEMBERS_PREFIX}/{member.id:x}/raftAttributes"
        known = self._store.tree.find_or_none(path, 0) is not None
        self._set(path, body, exists=known)

    def member_removed(self, member: int) -> None:
        """Delete the member and record its id as removed."""
        now_ns = self._unix_time_ns()
        request = Request(
            "DELETE", f"{v2store.MEMBERS_PREFIX}/{member:x}", dir=True, recursive=True
        )
        v2store.apply(self._store, request, now_ns)
        path = f"{v2store.REMOVED_PREFIX}/{member:x}"
        v2store.apply(self._store, Request("PUT", path, "removed", prev_exist=False), now_ns)

    def member_named(self, member: int, name: str, client_urls: list[str]) -> None:
        """Store the name and client URLs that a member published."""
        body = {"name": name, "clientURLs": client_urls}
        self._set(f"{v2store.MEMBERS_PREFIX}/{member:x}/attributes", body)

    def members_then(self) -> Members:
        """Return the v2 store's member list. During a replay, it is as of the previous entry."""
        mine = self._members
        found = Members(mine.cluster, mine.local)
        found.learners_max = mine.learners_max
        tree = self._store.tree
        try:
            for node in (tree.find(v2store.MEMBERS_PREFIX, 0).children or {}).values():
                attributes = (node.children or {}).get("raftAttributes")
                if attributes is not None:
                    member = Member.from_json(attributes.value or "", int(node.name, 16))
                    found.by_id[member.id] = member
            found.removed.update(
                int(name, 16) for name in tree.find(v2store.REMOVED_PREFIX, 0).children or ()
            )
        except V2Error:
            pass  # a store without members, or one that has removed none
        return found

    def version_set(self, version: str) -> None:
        request = Request("PUT", v2store.CLUSTER_PREFIX + "/version", version)
        v2store.apply(self._store, request, self._unix_time_ns())

    def _set(self, path: str, body: JsonObject, *, exists: bool | None = None) -> None:
        """Store `body` as JSON.

        `exists` must match etcd's value, because it affects statistics that are saved and compared.
        """
        text = json.dumps(body, separators=(",", ":"))
        request = Request("PUT", path, text, prev_exist=exists)
        v2store.apply(self._store, request, self._unix_time_ns())


def check_change(members: Members, change: raftpb.ConfChange) -> None:
    """Raise an error for an invalid change (etcd: `ValidateConfigurationChange`)."""
    kind = change.type
    if kind == raftpb.ConfChangeRemoveNode:
        members.get(change.node_id)
    elif kind == raftpb.ConfChangeUpdateNode:
        members.check_update(Member.from_json(change.context))
    elif json.loads(change.context).get("isPromote"):
        members.check_promote(change.node_id)
    else:
        members.check_add(added_by(change))


def added_by(change: raftpb.ConfChange) -> Member:
    """Return the member that a change adds."""
    member = Member.from_json(change.context)
    member.is_learner = change.type == raftpb.ConfChangeAddLearnerNode
    return member
