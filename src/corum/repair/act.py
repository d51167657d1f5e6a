"""Carries out a plan, in an order that may be interrupted anywhere.

1. The new data is built beside the old. Nothing else has changed yet.
2. Each running survivor is stopped for good, unless it has found a leader or taken a write since
   the survey. So the old cluster takes no write that the operator was not told of.
3. One file commits the recovery. After that, a repeated command or `corum member run` finishes it.

An interruption before step 3 leaves every copy as it was, and a repeated command starts over.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, Protocol

from corum.common.values import NS_PER_S
from corum.daemon.standing import Standing
from corum.membership.lineage import Successor
from corum.repair.choice import Plan, require_no_quorum
from corum.repair.survey import Refused, Survey

RECENT_NS: Final = 300 * NS_PER_S
"""A backup that ends within this time may still be written. The margin is for the clocks."""
SETTLE_S: Final = 3
"""The time that an agent needs to save what it has received before the quorum was lost."""
WATCH_S: Final = 20
"""Within this time an idle agent writes a file, or a standby agent takes over."""


class Site(Protocol):
    """The machine that is recovered. `machine.Machine` documents the methods."""

    def survey(self) -> Survey: ...
    def build(self, source: Standing, plan: Plan) -> tuple[Successor, int]: ...
    def stop(self, member: Standing, successor: Successor) -> bool: ...
    def commit(self, successor: Successor) -> None: ...
    def install(self) -> None: ...


def may_be_written(seen: Survey, now_ns: int) -> bool:
    return any(now_ns - one.time_ns < RECENT_NS for one in seen.backups)


def require_idle_store(end_ns: Callable[[], int], wait: Callable[[int], None]) -> None:
    """Raise Refused if the end of the backup advances, which needs a quorum.

    `wait` is called with the number of each second, and lets it pass.
    """
    settled_ns = 0
    for second in range(1, WATCH_S + 1):
        wait(second)
        if second == SETTLE_S:
            settled_ns = end_ns()
        elif second > SETTLE_S and end_ns() > settled_ns:
            raise Refused(
                "the backup is still being written, so the cluster has a quorum that this machine "
                "cannot reach. Repair the network or the certificates. To replace that cluster, "
                "stop all its members first"
            )


def carry_out(site: Site, seen: Survey, plan: Plan) -> Successor:
    """Recover as the operator has agreed after seeing `seen`. Raises Refused."""
    successor, revision = site.build(plan.source, plan)
    if plan.fallback and revision < plan.fallback.revision:
        successor, _ = site.build(plan.fallback, plan)
    now = site.survey()
    require_no_quorum(now)
    if changed := _progress(now, plan) - _progress(seen, plan):
        names = ", ".join(sorted({name for name, *_ in changed}))
        raise Refused(f"the table is out of date ({names}). Nothing was changed: run this again")
    stopped: list[str] = []
    # All machines stop the members in the same order, so only one of two recoveries gets them all.
    for member in sorted(now.machines, key=lambda one: one.member):
        if member.state == "running":
            if not site.stop(member, successor):
                raise Refused(_not_stopped(member, stopped))
            stopped.append(member.name)
    site.commit(successor)
    site.install()
    return successor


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


def _not_stopped(member: Standing, stopped: Sequence[str]) -> str:
    text = f"{member.name} has found a leader or does not answer, so nothing was recovered"
    if not stopped:
        return f"{text}. Run this again"
    return (
        f"{text}. Run this again; or, if the cluster is back, delete the file `successor` in the "
        f"data directory of {', '.join(stopped)}, and start what does not run"
    )
