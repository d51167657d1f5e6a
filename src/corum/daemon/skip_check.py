"""Refuses `--unsafe-skip-entry` if another member has applied the entry.

The check runs before anything is applied. Unreachable members are ignored: one that has applied the
entry refuses the flag itself.
"""

from __future__ import annotations

from typing import Final

from corum import _transport
from corum.daemon.blocking_http import ask_all
from corum.server.node import Node
from corum.server.writes.skipped_entries import POSITION_PATH, AlreadyApplied, has_applied

TIMEOUT_MS: Final = 2_000
"""A short timeout, because members that start at the same time cannot answer each other yet."""


def check(node: Node, tls: _transport.ClientTls | None, local_address: str | None = None) -> None:
    """Raise AlreadyApplied if a reachable member has applied an entry that is to be skipped."""
    wanted = node.committed_entries.skipped.unrecorded
    others = [one for one in node.members if one.id != node.members.local]
    members = {url: one.id for one in others for url in one.peer_urls}
    if not wanted or not members:
        return
    for url, answer in ask_all(list(members), POSITION_PATH, TIMEOUT_MS, tls, local_address):
        for name in wanted:
            if has_applied(answer.status, answer.body, name):
                raise AlreadyApplied(name, f"member {members[url]:x}")
