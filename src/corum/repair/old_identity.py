"""Finds the member that a joining one takes the place of, and makes sure that it has stopped."""

from __future__ import annotations

from corum.client.results import Member
from corum.common.retry import Blocked
from corum.config import Config
from corum.repair.admin import View, label
from corum.repair.beacon import Beacon, Waiting
from corum.repair.network import Network


def find(config: Config, view: View) -> Member | None:
    """Return the member with this one's peer URL, or else with its name. Raises Blocked."""
    name = config.name
    old = view.at(config.initial_advertise_peer_urls)
    if old is not None and old.name not in ("", name):
        raise Blocked(
            f"this peer URL belongs to {label(old)}: correct the flags, "
            f"or run etcdctl member remove {old.member_id:x}"
        )
    if old is not None or "name" not in config.given:
        return old
    named = [member for member in view.members if member.name == name]
    if len(named) > 1:
        raise Blocked(f"several members are called {name}: choose another --name")
    return named[0] if named else None


def require_stopped(network: Network, view: View, old: Member, beacon: Beacon) -> None:
    """Raise Blocked if the old member is still running.

    A frozen member answers no requests, so this also checks whether its peer port is open.
    """
    answers = network.ask(old.peer_urls)
    for url in old.peer_urls:
        answer = answers.get(url)
        is_own = isinstance(answer, Waiting) and answer.process == beacon.process
        if not is_own and not network.connect_error(url):
            raise Blocked(f"{label(old)} still runs at {url}: stop it, or use another --name")
    if network.is_connected(view, old):
        raise Blocked(f"{label(old)} still runs: the cluster is connected to it")
