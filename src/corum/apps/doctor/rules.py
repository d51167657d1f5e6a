"""Applies all rules to the facts about a cluster."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from corum.apps.doctor import data_rules as data
from corum.apps.doctor import machine_rules as machines
from corum.apps.doctor import member_rules as members
from corum.apps.doctor import space_rules as space
from corum.apps.doctor.facts import Cluster
from corum.apps.doctor.findings import Finding, Shell
from corum.apps.doctor.observations import all_observed
from corum.common.verdict import Verdict, verdict_of

ALWAYS: Final = (
    *(members.unreachable, data.all_down, machines.certificates, machines.disks),
    *(machines.authorities, members.rivals, data.replaced, data.backup, data.scrubs, data.repairs),
)
FOR_ONE_CLUSTER: Final = (
    *(members.lost_quorum, members.cut_off, members.reserve, members.corruption, space.quota),
    *(members.not_started, members.lagging, members.learner_places),
    *(machines.leader_changes, machines.network),
    *(machines.clocks, space.history, space.free_pages, members.versions, machines.descriptors),
    *(machines.idle_flags, machines.blind),
)
"""Rules skipped after a split brain, when their advice could be applied to the wrong cluster."""


def examine(cluster: Cluster, shell: Shell) -> list[Finding]:
    """Return all findings, the worst first."""
    found = list(members.split_brain(cluster, shell))
    rules = ALWAYS if found else ALWAYS + FOR_ONE_CLUSTER
    found += [finding for rule in rules for finding in rule(cluster, shell)]
    return _advised_once(worst_first(found))


def worst_first(findings: list[Finding]) -> list[Finding]:
    order = ("critical", "warning", "note")
    return sorted(findings, key=lambda finding: order.index(finding.severity))


def _advised_once(findings: list[Finding]) -> list[Finding]:
    """Leave out the steps that an earlier finding has. A sequence with commands stays whole."""
    given: set[str] = set()
    shortened: list[Finding] = []
    for finding in findings:
        steps = tuple(step for step in finding.next_steps if step not in given)
        has_commands = any(not step.startswith("#") for step in finding.next_steps)
        shortened.append(finding if steps and has_commands else replace(finding, next_steps=steps))
        given.update(steps)
    return shortened


def verdict(cluster: Cluster, findings: list[Finding]) -> Verdict | None:
    """Return the verdict that the console shows too, unless the members are unknown or hidden."""
    if not cluster.members or any(finding.topic in ("split", "login") for finding in findings):
        return None
    return verdict_of(all_observed(cluster))
