"""Adds the roster's findings to those of `corum doctor`, and fits its advice to a home."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from math import ceil
from typing import Final

from corum.apps.doctor.findings import Finding
from corum.apps.doctor.machine_rules import (
    CERTIFICATE_CRITICAL_DAYS,
    CERTIFICATE_WARNING_DAYS,
    RENEWALS,
)
from corum.apps.doctor.member_rules import AFTER_FORCE, FORCE, REPLACE, START_ADDED
from corum.client.results import Member
from corum.home.admissions import member_at
from corum.home.certificates import DAY_S, fingerprint
from corum.home.roster import Roster

_RENEW: Final = (
    "# Start that member with corum member run --home, and look for `steward` in its log."
)
_ROTATE: Final = "# Replace it: corum authority rotate members, or corum authority rotate clients"
_START: Final = "systemctl start corum, or corum member run --home DIR"
_AT_HOME: Final = {
    **{text: _ROTATE if use == "authority" else _RENEW for use, text in RENEWALS.items()},
    "On each new machine: corum member run --endpoints=THESE -- ITS-FLAGS": (
        "For each new machine: corum invite --address ADDRESS | ssh ADDRESS corum join -"
    ),
    "corum member run -- ITS-FLAGS": _START,
    START_ADDED: f"# Start it: {_START}",
    REPLACE: "corum member remove NAME, and invite another",
}
"""Advice for clusters that were set up by hand, and what to do instead."""


def examine(
    found: Sequence[Finding], roster: Roster, members: Sequence[Member], now_s: float
) -> list[Finding]:
    """Add the roster's findings to doctor's, and fit their advice to a home. The worst is first.

    `members` is empty if the member list is unknown.
    """
    order = ("critical", "warning", "note")
    own = [*_programs(roster, now_s), *_rotations(roster), *_absent(roster, members)]
    return sorted([*map(_fitted, found), *own], key=lambda finding: order.index(finding.severity))


def _fitted(finding: Finding) -> Finding:
    """A home refuses --force-new-cluster, so that advice is left out."""
    steps = (step for step in finding.next_steps if not step.startswith((FORCE, AFTER_FORCE)))
    return replace(finding, next_steps=tuple(map(_at_home, steps)))


def _at_home(step: str) -> str:
    for by_hand, instead in _AT_HOME.items():
        step = step.replace(by_hand, instead)
    return step


def _programs(roster: Roster, now_s: float) -> Iterator[Finding]:
    trusted = set(map(fingerprint, roster.trust["clients"].trusted))
    for name, program in sorted(roster.programs.items()):
        ends_s = [one.expires_s for one in program.issued if one.authority in trusted]
        days = (max(ends_s, default=0) - now_s) / DAY_S
        if program.user and days < CERTIFICATE_WARNING_DAYS:
            end = f"expires within {ceil(days)} days" if days > 0 else "is no longer valid"
            yield Finding(
                "critical" if days < CERTIFICATE_CRITICAL_DAYS else "warning", "certificate", "",
                f"the newest certificate of the program {name} {end}",
                "The program cannot open connections without a valid one.",
                (f"corum access add {name}", f"# If it is not needed: corum access remove {name}"),
            )  # fmt: skip


def _rotations(roster: Roster) -> Iterator[Finding]:
    for side, trust in roster.trust.items():
        if trust.step:
            yield Finding(
                "warning", "certificate", "",
                f"the rotation of the {side}' authority is in step {trust.step} of 3",
                "Until it is finished, certificates of the old authority may be accepted.",
                (f"corum authority rotate {side}",),
            )  # fmt: skip


def _absent(roster: Roster, members: Sequence[Member]) -> Iterator[Finding]:
    """A recovery drops the other members, but their machines may return until they are removed."""
    for place in (machine.place for machine in roster.machines):
        if members and not member_at(members, place):
            yield Finding(
                "warning", "members", place.name, "has keys of this cluster, but is no member",
                "Its disk can still log in, and no authority can be rotated without it.",
                ("# If it has just joined, start it. Otherwise stop it, and invite it again.",
                 f"# If it is gone for good: corum member remove {place.name}"),
            )  # fmt: skip
