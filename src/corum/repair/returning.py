"""The first step of `corum member run`: follows a recovery that has replaced its cluster.

The decisions do no I/O of their own, so that the simulator can run them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import cached_property
from typing import Final, Protocol

from corum.common.retry import Blocked
from corum.config import Config
from corum.daemon.joining import Running
from corum.daemon.standing import Standing
from corum.datadir import markers
from corum.membership.lineage import KEEP_ONE, SECOND_CLUSTER, Lineage, Successor
from corum.membership.members import Member
from corum.repair import stored
from corum.repair.local_data import LocalData
from corum.repair.staging import Staging
from corum.telemetry.logger import Logger

MOVE_OUT: Final = "stop this member, move the folder `member` out of {}, and start it again"


class Files(Protocol):
    """A locked data directory. `LocalFiles` documents the methods."""

    def has_recovered_data(self) -> bool: ...
    def install(self) -> str: ...
    def cluster_id(self) -> int: ...
    def known_members(self) -> list[Member]: ...
    def standing(self) -> Standing: ...
    def successor(self) -> Successor | None: ...
    def note(self, successor: Successor | None) -> None: ...
    def set_aside(self) -> str: ...


class Others(Protocol):
    """The other members' peer ports."""

    def ask(self, peer_urls: Sequence[str], /) -> Mapping[str, object]: ...
    def standings(self, peer_urls: Sequence[str], /) -> Mapping[str, Standing]: ...


class Returning:
    """Call `attempt` until it returns. After that, `Start` decides."""

    def __init__(self, config: Config, files: Files, others: Others, logger: Logger) -> None:
        self._config = config
        self._files = files
        self._others = others
        self._logger = logger

    @cached_property
    def _own(self) -> Standing:
        """The data as it was found. Reading it takes long, and most starts do not need it."""
        return self._files.standing()

    def standing(self) -> Standing:
        """Describe this member for the time that it waits."""
        found = replace(self._files.standing(), successor=self._files.successor())
        return replace(found, state="waiting", returns=True)

    def take_recovered_data(self) -> None:
        """Raise Recovered after putting the data of `corum recover` in place, if there is any."""
        if self._files.has_recovered_data():
            aside = self._files.install()
            self._logger("warn", "took the data that `corum recover` has made", old_files=aside)
            raise Recovered

    def attempt(self, *, has_listened: bool) -> None:
        """Return once the data is that of a current cluster, or is set aside.

        Raises Blocked, Recovered.
        """
        self.take_recovered_data()
        files = self._files
        cluster, noted = files.cluster_id(), files.successor()
        if not cluster and not noted:
            return None
        urls = self._urls(noted)
        answers = self._others.ask(urls).items() if urls else ()
        running = {url: one for url, one in answers if isinstance(one, Running)}
        others = self._describe({u: one for u, one in running.items() if one.cluster != cluster})
        for other in others.values():
            if other.replaces(self._own) if cluster else _continues(other, noted):
                return self._give_way(other)
        # Once a voter runs, its cluster has passed this check, and its members must get to start.
        if cluster and not any(_votes(url, running[url]) for url in running.keys() - others):
            self._require_no_second(others)
        if noted is None:
            return None
        if not cluster or noted.lineage.covers(cluster, self._own.created_ns):
            maker = f" on {noted.members[0].name}" if noted.members else ""
            raise Blocked(
                f"`corum recover`{maker} has replaced this member's cluster by {noted.cluster:x}, "
                "of which no member runs: start it, or run `corum recover` again. If that cluster "
                f"was given up, delete {self._config.data_dir}/{markers.SUCCESSOR.name}"
            )
        if cluster == noted.cluster and self._is_maker(noted) and urls:
            self._require_first(urls, has_listened)
        return files.note(None)

    def _describe(self, running: Mapping[str, Running]) -> dict[str, Standing]:
        """Return the members' standings. Go etcd and earlier releases report only their members."""
        if not running:
            return {}
        standings = self._others.standings(list(running))
        return {
            url: standings.get(url)
            or Standing(url, "foreign", one.cluster, members=(*one.members,))
            for url, one in running.items()
        }

    def _urls(self, noted: Successor | None) -> list[str]:
        """Return the peer URLs of all other members that this one has heard of."""
        config = self._config
        members = [*self._files.known_members(), *(noted.members if noted else ())]
        lists = [*config.members.values(), *(member.peer_urls for member in members)]
        own = {*config.initial_advertise_peer_urls, *config.members.get(config.name, ())}
        return [url for url in dict.fromkeys(u for urls in lists for u in urls) if url not in own]

    def _give_way(self, found: Standing) -> None:
        """Set the old data aside, unless an operator must decide that. Raises Blocked."""
        files, old, folder = self._files, self._own, self._config.data_dir
        # The note comes first: it keeps the emptied directory from founding a cluster.
        successor = Successor(found.cluster, found.lineage, found.members)
        if files.successor() != successor:
            files.note(successor)
        if old.member in (*found.removed, *old.removed):
            raise Blocked(
                "this member was removed from its cluster, which `corum recover` has since "
                f"replaced. To add it again, {MOVE_OUT.format(folder)}"
            )
        if _has_later_writes(old, found.lineage):
            raise Blocked(
                f"`corum recover` has replaced this member's cluster by {found.cluster:x}, but the "
                f"old one ran after that, and has writes up to revision {old.reach} that the "
                f"new one lacks. To give them up, {MOVE_OUT.format(folder)}. To keep them instead, "
                "stop all members, and run `corum recover --from "
                f"{self._config.name}` on this machine"
            )
        if aside := files.set_aside():
            self._logger(
                "warn",
                "`corum recover` has replaced this member's cluster: set the old files aside",
                path=aside,
                old_cluster_id=f"{old.cluster:x}",
                old_revision=old.reach,
                cluster_id=f"{found.cluster:x}",
            )

    def _is_maker(self, noted: Successor) -> bool:
        own = set(self._config.initial_advertise_peer_urls)
        return bool(noted.members) and not own.isdisjoint(noted.members[0].peer_urls)

    def _require_no_second(self, others: Mapping[str, Standing]) -> None:
        """Keep a cluster from starting beside a related one that would not stop for it."""
        urls = set(self._config.initial_advertise_peer_urls)
        for url, other in others.items():
            self._require_no_rival(other)
            is_unknown = all(urls.isdisjoint(member.peer_urls) for member in other.members)
            if is_unknown and self._own.replaces(other):
                raise Blocked(
                    f"the replaced cluster {other.cluster:x} still runs at {url}, and does not "
                    "know this machine: stop its members, and start them after this one"
                )

    def _require_first(self, urls: Sequence[str], has_listened: bool) -> None:
        """Look for another recovery of the same cluster that is starting at the same time."""
        for other in self._others.standings(urls).values():
            self._require_no_rival(other)
        if not has_listened:
            raise Blocked("listening for another recovery of the same cluster")

    def _require_no_rival(self, other: Standing) -> None:
        if self._own.is_rival_of(other):
            raise Blocked(
                f"{SECOND_CLUSTER} on {other.name} ({other.cluster:x}), as after two recoveries, "
                f"or a restore after a recovery. {KEEP_ONE}"
            )


def _votes(url: str, answer: Running) -> bool:
    return any(url in member.peer_urls and not member.is_learner for member in answer.members)


def _continues(other: Standing, noted: Successor | None) -> bool:
    """Whether a member belongs to the noted successor, or to another of the same cluster."""
    replaced = set(noted.lineage.replaced if noted else ())
    return other.cluster not in replaced and not replaced.isdisjoint(other.lineage.replaced)


def _has_later_writes(old: Standing, lineage: Lineage) -> bool:
    """Whether replaced data has changed since the recovery, and has more than that has kept."""
    kept = lineage.revision if old.cluster == lineage.replaced[0] else 0
    return old.time_ns > lineage.time_ns and old.reach > kept


class Recovered(Exception):
    """The data has been exchanged, so the start begins again."""


class LocalFiles:
    """`Files` on a real disk. Methods raise OSError."""

    def __init__(self, data: LocalData, name: str) -> None:
        self._data = data
        self._name = name
        self._staging = Staging(data.dir)

    def has_recovered_data(self) -> bool:
        return self._staging.is_ready()

    def install(self) -> str:
        """Put the recovered data in place, and return where the old files went."""
        return self._staging.install(self._data)

    def cluster_id(self) -> int:
        return self._data.cluster_id()

    def known_members(self) -> list[Member]:
        return self._data.known_members()

    def standing(self) -> Standing:
        return stored.read(self._data.dir, self._name).standing

    def successor(self) -> Successor | None:
        return markers.successor(self._data.dir)

    def note(self, successor: Successor | None) -> None:
        """Write or delete the file `successor`."""
        if successor is None:
            markers.SUCCESSOR.remove(self._data.dir)
        else:
            markers.save_successor(self._data.dir, successor)

    def set_aside(self) -> str:
        """Rename the member's files, if there are any, and return their new place."""
        return self._data.set_aside("replaced") if self._data.has_files() else ""
