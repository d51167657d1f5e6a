"""`corum member replace`: exchange one member of a cluster for another, without losing the quorum.

The member list tells which steps are done, so the same command continues an interrupted one.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any, Final, TypeVar

import click

from corum.cli.connection import client_arguments, cluster_options
from corum.errors import LEARNER_NOT_READY, UNHEALTHY

if TYPE_CHECKING:
    from collections.abc import Callable

    from corum import Client
    from corum.client.results import Member, Status

T = TypeVar("T")

POLL_S: Final = 1.0
SETTLE_S: Final = 15.0
"""Time to repeat a refused change: members refuse changes until all are connected for 5 s."""
ENTRIES_BEHIND: Final = 1_000
"""A learner counts as caught up when it is at most this many entries behind the leader."""


@click.group()
def member() -> None:
    """Change the members of a cluster in one command instead of several of etcdctl."""


@member.command()
@click.argument("old")
@click.argument("new_peer_url")
@click.option(
    "--name", metavar="NAME", help="name of the new member, for the printed start command"
)
@click.option(
    "--timeout",
    "timeout_s",
    type=click.FloatRange(min=0),
    default=600,
    show_default=True,
    help="seconds to wait until the new member has caught up",
)
@cluster_options
def replace(
    old: str, new_peer_url: str, name: str | None, timeout_s: float, **options: object
) -> None:
    """Replace the member OLD by a new member at NEW-PEER-URL.

    OLD is a name or an id, as `etcdctl member list` prints it. If the new member has several peer
    URLs, separate them with commas.

    The command adds the new member as a learner, prints how to start it, waits until it has caught
    up, promotes it, and removes OLD. After an interruption, run the same command again.
    """
    from corum import Client
    from corum.client.errors import ClientError

    arguments = client_arguments(options)
    try:
        with Client(**arguments) as client:
            _Replacement(client, arguments, old, new_peer_url, timeout_s).run(name)
    except ClientError as error:
        raise click.ClickException(
            f"{error}. Nothing else was changed. Run the same command again to continue."
        ) from None
    except ValueError as error:
        raise click.UsageError(str(error)) from None


class _Replacement:
    """One run of the command."""

    def __init__(
        self, client: Client, arguments: dict[str, Any], old: str, new_urls: str, timeout_s: float
    ) -> None:
        """`arguments`: those with which the client was created."""
        self._client = client
        self._arguments = arguments
        self._old = old
        self._new_urls = tuple(url.strip() for url in new_urls.split(","))
        self._deadline_s = time.monotonic() + timeout_s

    def run(self, name: str | None) -> None:
        """Take the steps that are not done yet."""
        old, new = self._find(self._client.members())
        if old is not None and new is not None and old.member_id == new.member_id:
            raise click.ClickException(
                f"{self._new_urls[0]} is the peer URL of {self._old} itself. Choose another URL "
                "for the new member, for example with another port"
            )
        if new is None:
            if old is None:
                raise click.ClickException(
                    f"no member is called {self._old}: see etcdctl member list. If an earlier run "
                    "has removed it, first run: etcdctl member add NAME --learner "
                    f"--peer-urls={','.join(self._new_urls)}"
                )
            new, old = self._add(old), self._find(self._client.members())[0]
            self._explain_start(new, name or f"{self._old}-new")
        if new.is_learner:
            self._wait_until_caught_up(new)
            self._promote(new)
            click.echo(f"promoted {new.member_id:x}")
        if old is not None:
            self._remove(old, new)
        click.echo(f"{self._old} is replaced by {new.member_id:x}")

    def _find(self, members: list[Member]) -> tuple[Member | None, Member | None]:
        """The old and the new member, as far as they are in the list."""
        old = next((m for m in members if self._old in (m.name, f"{m.member_id:x}")), None)
        new = next((m for m in members if set(self._new_urls) & set(m.peer_urls)), None)
        return old, new

    def _add(self, old: Member) -> Member:
        """Add the new member as a learner.

        A small cluster refuses to add a member while another one is down. If the old member is
        down, it is removed first: it counts towards the size of the quorum but cannot vote.
        """
        if old.is_learner:
            raise click.ClickException(
                f"{self._old} is a learner and does not vote: remove it with etcdctl member remove "
                f"{old.member_id:x}, then add the new one"
            )
        try:
            return _settled(lambda: self._client.add_member(self._new_urls, learner=True))
        except UNHEALTHY:
            if old.member_id in self._statuses():
                raise
        self._remove(old)
        return _settled(lambda: self._client.add_member(self._new_urls, learner=True))

    def _explain_start(self, new: Member, name: str) -> None:
        others = [
            f"{m.name}={url}" for m in self._client.members() if m.name for url in m.peer_urls
        ]
        everybody = ",".join([*others, *(f"{name}={url}" for url in self._new_urls)])
        click.echo(
            f"added {new.member_id:x} as a learner. Start it with an empty data directory:\n"
            f"  etcd --name={name} --initial-cluster-state=existing \\\n"
            f"    --initial-advertise-peer-urls={','.join(self._new_urls)} \\\n"
            f"    --initial-cluster={everybody} ..."
        )

    def _wait_until_caught_up(self, new: Member) -> None:
        """Wait until the learner has caught up. Raises ClickException when the time is over."""
        told = ""
        while True:
            statuses = self._statuses()
            found = statuses.get(new.member_id)
            newest = max((status.raft_index for status in statuses.values()), default=0)
            if found is not None and newest - found.raft_applied_index <= ENTRIES_BEHIND:
                return
            state = "it does not answer yet" if found is None else "it is catching up"
            if state != told:
                click.echo(f"waiting for {new.member_id:x}: {state}")
                told = state
            if time.monotonic() >= self._deadline_s:
                raise click.ClickException(
                    f"{new.member_id:x} has not caught up: {state}. {self._old} is still a member. "
                    "Look at the new member's log, then run the same command again."
                )
            time.sleep(POLL_S)

    def _promote(self, new: Member) -> None:
        """Make the learner a voting member, unless it has promoted itself (--auto-promote)."""
        members = self._client.members()
        if any(m.is_learner for m in members if m.member_id == new.member_id):
            _settled(lambda: self._client.promote_member(new.member_id))

    def _remove(self, old: Member, new: Member | None = None) -> None:
        """Remove the old member if the others, `new` among them, have a quorum without it."""
        members = self._client.members()
        rest = [m.member_id for m in members if not m.is_learner and m.member_id != old.member_id]
        statuses = self._statuses()
        serving = [one for one in rest if one in statuses and statuses[one].leader]
        needed = len(rest) // 2 + 1
        if len(serving) < needed or (new is not None and new.member_id not in serving):
            raise click.ClickException(
                f"{self._old} was not removed: only {len(serving)} of the other {len(rest)} "
                f"members serve, but at least {needed} must, including the new one. Start the "
                "members that are down, then run the same command again."
            )
        if new is not None and statuses[new.member_id].leader == old.member_id:
            self._client.sync_endpoints()
            self._client.move_leader(new.member_id)
        _settled(lambda: self._client.remove_member(old.member_id))
        click.echo(f"removed {old.member_id:x}")

    def _statuses(self) -> dict[int, Status]:
        """The status of each member that answers, by member id."""
        from corum.apps.doctor.facts import look

        answers = look(self._arguments).answers
        return {a.status.header.member_id: a.status for a in answers if a.status is not None}


def _settled(change: Callable[[], T]) -> T:
    """Change the membership as soon as the members are connected well enough to allow it."""
    end_s = time.monotonic() + SETTLE_S
    while True:
        try:
            return change()
        except (UNHEALTHY, LEARNER_NOT_READY):
            if time.monotonic() >= end_s:
                raise
            time.sleep(POLL_S)
