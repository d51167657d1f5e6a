"""Draws conclusions from what the other members answer on their peer URLs."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from corum.daemon.joining import Running
from corum.daemon.rejoin.beacon import Waiting

Answers = Mapping[str, Running | Waiting]


def running(answers: Answers) -> dict[str, Running]:
    return {url: answer for url, answer in answers.items() if isinstance(answer, Running)}


def is_void(answers: Answers, cluster: int, member: int) -> bool:
    """Whether running members show that this id was removed, or has already run with data."""
    lists = [one.members for one in running(answers).values() if one.cluster == cluster]
    known = [one for members in lists for one in members]
    listed = [one for one in known if one.id == member]
    return any(one.client_urls for one in listed) if listed else bool(known)


def has_run(answers: Answers, urls: Collection[str]) -> bool:
    """Whether running members show that a member has served at one of these peer URLs."""
    listed = [member for one in running(answers).values() for member in one.members]
    return any(member.client_urls and set(member.peer_urls) & set(urls) for member in listed)


def is_left_out(answers: Answers, urls: Collection[str]) -> bool:
    """Whether a member runs at its URL in a cluster that has no member at these peer URLs."""
    for url, answer in running(answers).items():
        listed = {one for member in answer.members for one in member.peer_urls}
        if url in listed and listed.isdisjoint(urls):
            return True
    return False


def majority_runs(answers: Answers) -> bool:
    """Whether most voters of a cluster answer as members of it."""
    found = running(answers)
    for answer in found.values():
        urls = {url for url, other in found.items() if other.cluster == answer.cluster}
        voters = [member for member in answer.members if not member.is_learner]
        if 2 * sum(not urls.isdisjoint(member.peer_urls) for member in voters) > len(voters):
            return True
    return False
