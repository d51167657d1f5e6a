"""What the console's overview shows of a home: the backup's age, and the next expiry."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import suppress

from corum.apps.doctor.samples import Samples
from corum.client.errors import ClientError
from corum.client.http import Http
from corum.client.options import DIAL_TIMEOUT_S, Options
from corum.common.values import JsonObject
from corum.home import contents
from corum.home.certificates import expiry_s, fingerprint
from corum.home.layout import Home, Refused
from corum.home.roster import Roster


def overview(home: Home) -> JsonObject:
    try:
        roster, now_s = contents.own_roster(home), time.time()
        end_s, owner = min(_expiries(home, roster, now_s))
        certificate = {"owner": owner, "seconds": end_s - now_s}
        return {"backup": _backup(home, roster), "certificate": certificate}
    except (Refused, OSError, ValueError) as error:
        return {"problem": str(error)}


def _expiries(home: Home, roster: Roster, now_s: float) -> Iterator[tuple[float, str]]:
    """A program's expired certificate counts only while the program has no valid one."""
    own = contents.own_machine(home, roster).place.name
    for name in contents.SIGNERS:
        chain = (home.read(f"tls/{name}.crt") or b"").decode()
        yield expiry_s(chain), f"member {own}, renews itself"
    for side, trust in roster.trust.items():
        yield expiry_s(trust.current), f"the {side}' CA"
    trusted = set(map(fingerprint, roster.trust["clients"].trusted))
    for name, program in roster.programs.items():
        ends_s = [one.expires_s for one in program.issued if one.authority in trusted]
        if program.user and ends_s:
            valid = (end_s for end_s in ends_s if end_s > now_s)
            yield min(valid, default=max(ends_s)), f"program {name}"


def _backup(home: Home, roster: Roster) -> JsonObject:
    """Ask the voters' agents, each of which knows the store's newest file."""
    if not roster.store:
        return {"problem": "none"}
    own, problem = contents.own_machine(home, roster), "no agent answers"
    voters = [one for one in roster.machines if one.has_voted]
    for machine in sorted(voters, key=lambda one: one is not own):
        with suppress(ClientError):
            agent = Http(Options(machine.place.url("http", 3), timeout_s=DIAL_TIMEOUT_S))
            found = Samples(agent.request("GET", "/metrics").body.decode(errors="replace"))
            if found.total("corum_backup_revision"):
                health = agent.request("GET", "/health")
                problem = "" if health.status == 200 else health.body.decode(errors="replace")
                return {"seconds": found.total("corum_backup_age_seconds"), "problem": problem}
            problem = "nothing is saved yet"
    return {"problem": problem}
