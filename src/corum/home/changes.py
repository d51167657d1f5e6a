"""Changes a running cluster's machines, names and store. Functions raise Refused, ClientError."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Final

from corum import errors
from corum.apps.doctor.pages import read_page
from corum.common.retry import Blocked
from corum.home import admissions, contents, stores
from corum.home.certificates import DAY_S
from corum.home.layout import Refused
from corum.home.manager import Manager
from corum.home.roster import Invited, Machine, Place, Roster, Secrets, checked_host, saving_key
from corum.home.rotation import require_usable
from corum.home.steps import Invitation

INVITATION_LIFE_MAX_S: Final = 7 * DAY_S


def invite(manager: Manager, place: Place, life_s: float, *, is_named: bool) -> Invitation:
    """Unless the user has named it, a machine keeps the name that its address has."""

    def edit(roster: Roster, secrets: Secrets) -> Invitation:
        known = roster.at(place)
        named = place if is_named or not known else replace(place, name=known.place.name)
        return admissions.invite(roster, secrets, named, time.time() + life_s)

    invitation = manager.repeat(partial(manager.change, edit))
    manager.repeat(manager.match_users)
    return invitation


def remove_machine(manager: Manager, name: str) -> None:
    """Remove a machine's member, and end its login and its invitations."""
    roster = manager.repeat(manager.roster)
    if not (logins := _called(roster, name)):
        names = {login.place.name for login in (*roster.machines, *roster.invited)}
        raise Refused(f"no machine is called {name}; the cluster has {', '.join(sorted(names))}")
    if contents.own_machine(manager.home, roster).place.name == name:
        raise Refused(f"this machine is {name}: run the command on another voter")
    remove = partial(_remove_member, manager, logins[0].place)
    manager.repeat(remove)
    manager.repeat(lambda: manager.dismiss([m.user for m in _called(manager.roster(), name)]))
    manager.repeat(remove)  # it may have rejoined meanwhile


def _called(roster: Roster, name: str) -> list[Machine | Invited]:
    return [login for login in (*roster.machines, *roster.invited) if login.place.name == name]


def _remove_member(manager: Manager, place: Place) -> None:
    try:
        if member := admissions.member_at(manager.client.members(), place):
            manager.client.remove_member(member.member_id)
    except (errors.UNHEALTHY, errors.MEMBER_NOT_FOUND) as error:
        raise Blocked(str(error)) from None


def use_store(manager: Manager, location: str) -> None:
    """Make this the cluster's store, and wait until the home has its key. Raises OSError, too."""
    roster = manager.repeat(manager.roster)
    own = contents.own_machine(manager.home, roster)
    manager.repeat(partial(_require_upgraded, manager, [own]))
    backup = stores.checked_backup(manager.home, location, roster.store)

    def edit(roster: Roster, secrets: Secrets) -> None:
        backup.record(roster, secrets)
        roster.generation += 1  # even for the same settings, the voters try the store again

    manager.repeat(partial(manager.client.delete, saving_key(""), prefix=True))
    manager.repeat(partial(manager.change, edit))
    manager.repeat(lambda: manager.require_applied(manager.roster(), [own.user]))


def change_names(manager: Manager, added: Sequence[str], removed: Sequence[str]) -> list[str]:
    """Change the further names in all members' certificates, and return them."""
    new, old = set(map(checked_host, added)), set(map(checked_host, removed))

    def edit(roster: Roster, secrets: Secrets) -> list[str]:
        if new and not roster.names:
            _require_upgraded(manager, roster.machines)
        if new:
            require_usable(secrets.authority(roster.trust["clients"].current), new)
        roster.names = sorted(set(roster.names) - old | new)
        admissions.tend(roster, secrets, (), (), time.time())
        return roster.names

    if not new and not old:
        return manager.repeat(manager.roster).names
    names = manager.repeat(partial(manager.change, edit))
    manager.repeat(lambda: manager.require_applied(manager.roster()))
    return names


def _require_upgraded(manager: Manager, machines: Sequence[Machine]) -> None:
    """A steward of 0.5.0 neither reads a roster with names nor reports on the store."""
    for place in (machine.place for machine in machines):
        page = read_page(place.client_url, manager.home.connection().tls, place.port + 2)
        if not page.metrics:
            raise Blocked(f"{place.name} does not answer: start it, or `corum member remove` it")
        if "corum_home_checked_timestamp_seconds" not in page.metrics:
            raise Blocked(f"{place.name} is starting, or runs corum 0.5.0 and needs an upgrade")
