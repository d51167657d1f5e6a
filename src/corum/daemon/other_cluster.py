"""Detects a data directory that belongs to a different cluster than the flags describe.

A member with data ignores the bootstrap flags. That is right for a restart, but confusing if the
directory is left over from another cluster.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from corum.membership.members import Members, cluster_id, member_id

if TYPE_CHECKING:
    from corum.config import Config


def conflict(stored: Members, config: Config, *, is_restored: bool = False) -> str:
    """Return the first difference between the flags and the data directory, or "".

    Default flag values are ignored, except --name in a cluster of several members. Membership
    changes over time, so member lists conflict only if they share no peer URL. A cluster that
    `is_restored` from a backup store has a token of its own.
    """
    if len(stored) == 0:  # it has not received the member list yet
        return ""
    me = stored.me
    is_named = "name" in config.given or len(stored) > 1
    if is_named and me is not None and me.name and me.name != config.name:
        return f"--name is {config.name}, and the data are those of {me.name}"
    if "initial-cluster" not in config.given:
        return ""
    there = {url for member in stored for url in member.peer_urls}
    named = {url for urls in config.members.values() for url in urls}
    if there.isdisjoint(named):
        return "none of the members in --initial-cluster is in the cluster of the data"
    if "initial-cluster-token" in config.given and there == named and not is_restored:
        token = config.initial_cluster_token
        ids = [member_id(urls, token) for urls in config.members.values()]
        if cluster_id(ids) != stored.cluster:
            return f"the cluster of the data was not made with --initial-cluster-token {token}"
    return ""


def described(stored: Members) -> str:
    """Format the members as an --initial-cluster value."""
    return ",".join(f"{member.name}={url}" for member in stored for url in member.peer_urls)
