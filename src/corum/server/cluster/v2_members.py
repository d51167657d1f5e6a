"""Keeps the member list in the v2 store, for v2 clients and etcd up to 3.5 (v2-store §12)."""

from __future__ import annotations

import json
from collections.abc import Callable

from corum import v2store
from corum.common.values import JsonObject
from corum.membership.members import Member, Members
from corum.v2store import Request, V2Error


class V2Members:
    """Mirrors the log's member changes in the v2 store, and reads them back."""

    def __init__(
        self, store: v2store.Store, members: Members, unix_time_ns: Callable[[], int]
    ) -> None:
        self._store = store
        self._members = members
        self._unix_time_ns = unix_time_ns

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
