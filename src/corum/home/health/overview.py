"""What the console's overview shows of a home: the backup's age, and the next expiry."""

from __future__ import annotations

import time
from contextlib import suppress
from typing import Final

from corum.apps.doctor.samples import Samples
from corum.client.errors import ClientError
from corum.client.http import Http
from corum.client.options import DIAL_TIMEOUT_S, Options
from corum.common.values import JsonObject
from corum.home.files import derived
from corum.home.files.layout import Home, Refused
from corum.home.health import promises
from corum.home.trust.roster import BACKUP_METRICS, Roster

_OWNERS: Final = {
    "authority": "the {}' CA",
    "machine": "member {}, renews itself",
    "program": "program {}",
}


def overview(home: Home) -> JsonObject:
    try:
        roster, now_s = derived.own_roster(home), time.time()
        first = min(promises.expiries(home, roster, now_s), key=lambda one: one.time_s)
        owner = _OWNERS[first.kind].format(first.name)
        certificate = {"owner": owner, "seconds": first.time_s - now_s}
        return {"backup": _backup(home, roster), "certificate": certificate}
    except (Refused, OSError, ValueError) as error:
        return {"problem": str(error)}


def _backup(home: Home, roster: Roster) -> JsonObject:
    """Ask the voters' agents, each of which knows the store's newest file."""
    if not roster.store:
        return {"problem": "none"}
    own, problem = derived.own_machine(home, roster), "no agent answers"
    voters = [one for one in roster.machines if one.has_voted]
    for machine in sorted(voters, key=lambda one: one is not own):
        with suppress(ClientError):
            agent = Http(
                Options(machine.place.url("http", BACKUP_METRICS), timeout_s=DIAL_TIMEOUT_S)
            )
            found = Samples(agent.request("GET", "/metrics").body.decode(errors="replace"))
            if found.total("corum_backup_revision"):
                health = agent.request("GET", "/health")
                problem = "" if health.status == 200 else health.body.decode(errors="replace")
                return {"seconds": found.total("corum_backup_age_seconds"), "problem": problem}
            problem = "nothing is saved yet"
    return {"problem": problem}
