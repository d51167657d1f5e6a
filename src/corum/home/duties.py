"""Answers the other machines' requests. Several voters' stewards may do that at once."""

from __future__ import annotations

from collections.abc import Mapping

from corum.client.errors import ClientError
from corum.client.sockets import connect_error
from corum.daemon.rejoin.admin import Blocked
from corum.home import admissions
from corum.home.layout import Refused
from corum.home.manager import Manager
from corum.home.roster import Invited, Machine, Roster, Secrets, applied_key, opened, request_key
from corum.home.steps import REFUSAL, TAKEN
from corum.telemetry import logs

_log = logs.get("steward")


def attend(manager: Manager, roster: Roster, stored: Mapping[str, bytes], now_s: float) -> None:
    """Answer the requests among the `stored` keys, and bring roster and users up to date.

    Raises Blocked, Refused, ClientError.
    """
    settled = {one.user for one in roster.machines if applied_key(one.user) in stored}
    for asker in (*roster.invited, *roster.machines):
        request = stored.get(request_key(asker.user), TAKEN)
        if request != TAKEN and not request.startswith(REFUSAL):
            if isinstance(asker, Invited):
                _admit(manager, asker.user, request, now_s)
            else:
                _change_members(manager, asker, request)
    members = manager.client.members()
    manager.change(lambda new, secrets: admissions.tend(new, secrets, members, settled, now_s))
    manager.match_users()


def _admit(manager: Manager, user: str, request: bytes, now_s: float) -> None:
    members = manager.client.members()

    def edit(roster: Roster, secrets: Secrets) -> None:
        for invited in roster.invited:
            if invited.user == user and not invited.is_used and now_s < invited.expires_s:
                is_up = not connect_error(invited.place.peer_url)
                admissions.admit(roster, invited, request, members, is_up=is_up)
                admissions.tend(roster, secrets, members, (), now_s)
                _log.info("admitting a machine", name=invited.place.name)

    try:
        manager.change(edit)
    except Refused as error:
        manager.swap(request_key(user), request, REFUSAL + str(error).encode())


def _change_members(manager: Manager, machine: Machine, request: bytes) -> None:
    """Remove the stopped member at the machine's own peer URL, or add a learner there."""
    key, client, place = request_key(machine.user), manager.client, machine.place
    if not manager.swap(key, request, TAKEN):  # a request acts at most once
        return
    try:
        asked = opened("rejoin", request, [machine.keys["peer"]])
        old = admissions.member_at(client.members(), place)
        if asked.get("remove") != (old.member_id if old else 0):
            raise Blocked(f"the request is not for the member at {place.peer_url}")
        if old is None:
            added = client.add_member([place.peer_url], learner=True).member_id
            _log.info("added a learner", name=place.name, member_id=f"{added:x}")
        elif connect_error(place.client_url):
            client.remove_member(old.member_id)
            _log.info("removed a member that rejoins", name=place.name)
        else:
            raise Blocked(f"a member still runs at {place.client_url}")
    except (ValueError, Blocked, ClientError) as error:
        manager.swap(key, TAKEN, REFUSAL + str(error).encode())
