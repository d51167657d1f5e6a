"""What `corum member run` does first: it follows a recovery that has replaced its cluster.

The decisions do no I/O of their own, so that the simulator can run them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Protocol

from corum.config import Config
from corum.daemon import successor_file
from corum.daemon.joining import Running
from corum.daemon.rejoin import stored
from corum.daemon.rejoin.admin import Blocked
from corum.daemon.rejoin.local_data import LocalData
from corum.daemon.rejoin.staging import Staging
from corum.daemon.standing import Standing
from corum.membership.lineage import Successor
from corum.membership.members import Member
from corum.telemetry.logger import Logger
from corum.wal.replay import ids_in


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
            return
        urls = self._urls(noted)
        answers = self._others.ask(urls).items() if urls else ()
        running = {url: one for url, one in answers if isinstance(one, Running)}
        if found := _successor_among(running, cluster, noted):
            self._give_way(found)
            return
        others = {url: one for url, one in running.items() if one.cluster != cluster}
        # Once a voter runs, its cluster has passed this check, and its members must get to start.
        if (
            cluster
            and others
            and not any(_votes(url, running[url]) for url in running.keys() - others)
        ):
            self._require_no_second(others)
        if noted is None:
            return
        if not cluster or cluster in noted.replaces:
            maker = f" on {noted.members[0].name}" if noted.members else ""
            raise Blocked(
                f"`corum recover`{maker} has replaced this member's cluster by {noted.cluster:x}, "
                "of which no member runs: start it, or run `corum recover` again"
            )
        if cluster == noted.cluster and self._is_maker(noted) and urls:
            self._require_first(urls, noted, has_listened)
        files.note(None)

    def _urls(self, noted: Successor | None) -> list[str]:
        """Return the peer URLs of all other members that this one has heard of."""
        config = self._config
        members = [*self._files.known_members(), *(noted.members if noted else ())]
        lists = [*config.members.values(), *(member.peer_urls for member in members)]
        own = {*config.initial_advertise_peer_urls, *config.members.get(config.name, ())}
        return [url for url in dict.fromkeys(u for urls in lists for u in urls) if url not in own]

    def _give_way(self, found: Running) -> None:
        """The note comes first: it keeps the emptied directory from founding a cluster."""
        files = self._files
        files.note(Successor(found.cluster, found.replaces, tuple(found.members)))
        old = files.standing()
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

    def _require_no_second(self, running: Mapping[str, Running]) -> None:
        """Keep a recovered cluster from starting beside a related one that would never notice."""
        replaces = self._files.standing().replaces
        own = set(self._config.initial_advertise_peer_urls)
        for url, other in running.items():
            if other.cluster not in replaces:
                _require_no_rival(url, other.cluster, other.replaces, replaces)
            elif all(own.isdisjoint(member.peer_urls) for member in other.members):
                raise Blocked(
                    f"the replaced cluster {other.cluster:x} still runs at {url}, and does not "
                    "know this machine: stop its members, and start them after this one"
                )

    def _require_first(self, urls: Sequence[str], own: Successor, has_listened: bool) -> None:
        """Look for another recovery of the same cluster that is starting at the same time."""
        for other in self._others.standings(urls).values():
            if other.cluster not in (0, own.cluster, *own.replaces):
                _require_no_rival(other.name, other.cluster, other.replaces, own.replaces)
        if not has_listened:
            raise Blocked("listening for another recovery of the same cluster")


def _votes(url: str, answer: Running) -> bool:
    return any(url in member.peer_urls and not member.is_learner for member in answer.members)


def _successor_among(
    running: Mapping[str, Running], cluster: int, noted: Successor | None
) -> Running | None:
    replaced = noted.replaces if noted else ()
    old = {cluster} if cluster else set(replaced)
    newer = (one for one in running.values() if one.cluster not in (cluster, *replaced))
    return next((one for one in newer if not old.isdisjoint(one.replaces)), None)


def _require_no_rival(place: str, cluster: int, theirs: Sequence[int], own: Sequence[int]) -> None:
    if not set(theirs).isdisjoint(own):
        raise Blocked(
            f"`corum recover` has also made a cluster on {place} ({cluster:x}). Keep one. On the "
            "machines of the other, stop the member, move the folder `member` out of its data "
            "directory, and start it again"
        )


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
        """Return the cluster that the log names, or 0."""
        return ids_in(self._data.dir.wal)[1]

    def known_members(self) -> list[Member]:
        return self._data.known_members()

    def standing(self) -> Standing:
        return stored.read(self._data.dir, self._name).standing

    def successor(self) -> Successor | None:
        return successor_file.read(self._data.dir)

    def note(self, successor: Successor | None) -> None:
        """Write or delete the file `successor`."""
        if successor is None:
            successor_file.remove(self._data.dir)
        else:
            successor_file.write(self._data.dir, successor)

    def set_aside(self) -> str:
        """Rename the member's files, if there are any, and return their new place."""
        return self._data.set_aside("replaced") if self._data.has_files() else ""
