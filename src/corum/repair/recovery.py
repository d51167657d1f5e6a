"""The steps of a recovery. After the question they may be interrupted anywhere.

1. The new data is built beside the old. Nothing else has changed yet.
2. Each running survivor is stopped for good, unless it has found a leader or taken a write since
   the survey. So the old cluster takes no write that the operator was not told of.
3. One file commits the recovery. After that, a repeated command or `corum member run` finishes it.

An interruption before step 3 leaves every copy as it was, and a repeated command starts over.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from typing import Final, Protocol

from corum.common.retry import Blocked
from corum.common.values import NS_PER_S
from corum.membership.copies import Copy
from corum.repair.choice import Plan, choose, require_no_quorum
from corum.repair.machine import Machine
from corum.repair.rebuild import Built
from corum.repair.survey import Survey

RECENT_NS: Final = 300 * NS_PER_S
"""A backup that ends within this time may still be written. The margin is for the clocks."""
SETTLE_S: Final = 3
"""The time that an agent needs to save what it has received before the quorum was lost."""
WATCH_S: Final = 20
"""Within this time an idle agent writes a file, or a standby agent takes over."""


class Operator(Protocol):
    @property
    def is_dry_run(self) -> bool: ...
    def say(self, *lines: str) -> None: ...
    def agrees(self, seen: Survey, plan: Plan) -> bool: ...
    def watching(self) -> AbstractContextManager[object]: ...


def recover(
    site: Machine, operator: Operator, wanted: str, set_up: Callable[[], Machine] | None = None
) -> Copy | None:
    """Recover from the copy named `wanted`, or from the best. Raises Blocked.

    `set_up` changes the machine once the operator has agreed. Returns the local member as it was
    found, if it is now to start.
    """
    seen = site.survey()
    operator.say(*seen.table().splitlines(), "")
    if site.is_staged() or (seen.is_recovered and not wanted and not set_up):
        operator.say("This machine has been recovered already.")
        if operator.is_dry_run:
            return None
        site.install()
        return seen.local
    plan = choose(seen, wanted, site.now_ns())
    if any(site.now_ns() - one.time_ns < RECENT_NS for one in seen.backups):
        if operator.is_dry_run:
            operator.say("The backup is recent. A recovery refuses if it is still being written.")
        else:
            operator.say(f"The backup is recent. Checking for {WATCH_S} s that nothing writes it.")
            with operator.watching():
                _require_idle_store(site)
    with operator.watching():
        plan = replace(plan, warnings=(*plan.warnings, *site.changed_users(plan.source)))
    if not operator.agrees(seen, plan) or operator.is_dry_run:
        return None
    site = set_up() if set_up else site
    with operator.watching():
        built = carry_out(site, seen, plan)
        site.install()
    for warning in built.warnings:
        operator.say(f"Warning: {warning}")
    operator.say(
        f"Recovered as cluster {built.successor.cluster:x}, at revision {built.revision}. Any old "
        "files are kept in the data directory, as member.replaced-TIME."
    )
    return seen.local


def _require_idle_store(site: Machine) -> None:
    """Raise Blocked if the end of the backup advances, which needs a quorum."""
    site.wait("Waiting for the agent's last writes", lambda: False, SETTLE_S)
    end_ns = site.store_end_ns()
    if site.wait("Watching the backup", lambda: site.store_end_ns() > end_ns, WATCH_S - SETTLE_S):
        raise Blocked(
            "the backup is still being written, so the cluster has a quorum that this machine "
            "cannot reach. Repair the network or the certificates. To replace that cluster, "
            "stop all its members first. To try the backup, run `corum init --from STORE`"
        )


def carry_out(site: Machine, seen: Survey, plan: Plan) -> Built:
    """Take the three steps for a plan that was made from `seen`. Raises Blocked."""
    built = site.build(plan.source, plan)
    if plan.fallback and built.had < plan.fallback.revision:
        built = site.build(plan.fallback, plan)
    now = site.survey()
    require_no_quorum(now)
    if changed := _progress(now, plan) - _progress(seen, plan):
        names = ", ".join(sorted({name for name, *_ in changed}))
        raise Blocked(f"the table is out of date ({names}). Nothing was changed: run this again")
    stopped: list[str] = []
    # All machines stop the members in the same order, so only one of two recoveries gets them all.
    for member in sorted(now.machines, key=lambda one: one.member):
        if member.state == "running":
            if not site.stop(member, built.successor):
                raise Blocked(_not_stopped(member, stopped))
            stopped.append(member.name)
    site.commit(built.successor)
    return built


def _progress(survey: Survey, plan: Plan) -> set[tuple[str, int, int, int]]:
    """Return what must not change between the question and the act.

    An agent may still be saving what the source has.
    """
    source = plan.source
    return {
        (one.name, one.cluster, one.reach, one.successor.cluster if one.successor else 0)
        for one in survey.copies
        if one.state != "backup" or one.cluster != source.cluster or one.reach > source.revision
    }


def _not_stopped(member: Copy, stopped: Sequence[str]) -> str:
    text = f"{member.name} has found a leader or does not answer, so nothing was recovered"
    if not stopped:
        return f"{text}. Run this again"
    return (
        f"{text}. Run this again; or, if the cluster is back, delete the file `successor` in the "
        f"data directory of {', '.join(stopped)}, and start what does not run"
    )
