"""Changes a running cluster's machines, names and store. Functions raise Refused, ClientError."""

from __future__ import annotations

import time
from dataclasses import replace
from functools import partial
from typing import Final

from corum import errors
from corum.common.retry import Blocked
from corum.home import admissions, contents, stores
from corum.home.certificates import DAY_S
from corum.home.layout import Refused
from corum.home.manager import Manager
from corum.home.roster import Invited, Machine, Place, Roster, Secrets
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
    backup = stores.checked_backup(manager.home, location, roster.store)
    manager.repeat(partial(manager.change, backup.record))
    own = contents.own_machine(manager.home, roster)
    manager.repeat(lambda: manager.require_applied(manager.roster(), [own.user]))
