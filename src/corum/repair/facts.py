"""What a starting member knows: its flags, its disk, and the other members' answers.

A fact is looked up when `decide` first needs it, and then stays the same for that decision.
"""

from __future__ import annotations

import hashlib
import secrets
from collections.abc import Collection, Mapping, Sequence
from functools import cached_property
from pathlib import Path

from corum.common.addresses import parse
from corum.common.values import value
from corum.config import Config
from corum.daemon.joining import Running
from corum.datadir import markers
from corum.datadir.markers import Marker
from corum.datadir.stopped import Verdict
from corum.membership.copies import Copy
from corum.membership.lineage import Successor
from corum.membership.members import Member, cluster_id, member_id
from corum.repair.beacon import Beacon, Waiting
from corum.repair.local_data import LocalData
from corum.repair.network import Network


@value
class Request:
    """The options of --restore-from."""

    store: str
    key_file: Path | None = None
    time: str = ""
    """The text as typed; empty for the newest point."""
    time_ns: int | None = None
    discarded: tuple[int, ...] = ()
    """The ids of clusters whose data may be replaced."""


class Flags:
    """The flags of etcd and of `corum member run`."""

    def __init__(
        self,
        config: Config,
        endpoints: Sequence[str] = (),
        restore: Request | None = None,
        *,
        repair_only: bool = False,
    ) -> None:
        self.config, self.endpoints, self.restore = config, endpoints, restore
        self.repair_only, self.is_like_etcd = repair_only, repair_only and not restore
        self.own_urls = {*config.initial_advertise_peer_urls, *config.members.get(config.name, ())}
        """The peer URLs, also as --initial-cluster spells them."""
        self.others = {name: urls for name, urls in config.members.items() if name != config.name}
        self.other_urls = [url for urls in self.others.values() for url in urls]
        own = (*config.advertise_client_urls, *config.listen_client_urls)
        self.foreign_endpoints = set(map(_host_port, endpoints)) - set(map(_host_port, own))
        discovery = config.discovery or config.discovery_srv or config.discovery_endpoints
        self.leaves_first_start = bool(repair_only or discovery) and not restore
        self.is_listed = config.name in config.members and not discovery
        self.is_new = config.initial_cluster_state == "new"
        self.token = secrets.token_hex(16) if restore else config.initial_cluster_token
        self.builder = min(config.members, default="") if restore else config.name
        """The member that chooses the new cluster's id."""
        alike = (restore and restore.time, self.builder, self.cluster_id(""))
        self.offer = hashlib.sha256(repr(alike).encode()).hexdigest()[:8] if restore else ""

    def cluster_id(self, token: str) -> int:
        return cluster_id(member_id(urls, token) for urls in self.config.members.values())

    def agreement(self, cluster: int) -> Marker:
        return Marker(f"{markers.RESTORING if self.restore else markers.FOUNDING}{cluster:x}")

    def discards(self, cluster: int) -> bool:
        return bool(self.restore and self.restore.store and cluster in self.restore.discarded)

    @property
    def objection(self) -> str:
        """Which flag forbids a founding. It may be left over while the member only rejoins."""
        if self.config.force_new_cluster:
            return ", because it has --force-new-cluster, but no good data"
        if self.config.read_replica:
            return ", because it is a read replica"
        if self.restore and not self.is_listed:
            return ", because --restore-from needs all members in --initial-cluster"
        return ""


def _host_port(url: str) -> tuple[str, int]:
    _, host, port = parse(url)
    return "127.0.0.1" if host in ("localhost", "0.0.0.0") else host, port


class Disk:
    """The facts that take long to read. They hold until the files are exchanged."""

    def __init__(self, data: LocalData, name: str) -> None:
        self.data, self._name = data, name
        self.cluster, self.members = data.cluster_id(), data.known_members()

    @cached_property
    def verdict(self) -> Verdict:
        return self.data.examine()

    @cached_property
    def copy(self) -> Copy:
        return self.data.copy(self._name)


class Facts:
    def __init__(
        self, flags: Flags, disk: Disk, network: Network, beacon: Beacon, loss: str
    ) -> None:
        """`loss` is what an earlier decision has found: why this member must rejoin."""
        self.flags, self.config, self.disk, self.loss = flags, flags.config, disk, loss
        self._data, self._network = disk.data, network
        self.is_staged, self.noted = disk.data.is_staged(), disk.data.successor()
        self.has_files, self.has_listened = disk.data.has_files(), beacon.has_listened()
        self.is_forced = self.config.force_new_cluster and not disk.data.read(markers.FORCED)
        self.known = [
            member
            for member in disk.members
            if member.name != self.config.name and flags.own_urls.isdisjoint(member.peer_urls)
        ]
        """The other members that the data lists: the flags may be outdated."""
        callers = beacon.callers(recent=bool(flags.restore))
        self.caller = next((c for c in callers if not {*c.split(",")} & {*flags.other_urls}), "")
        """A member that has called this one, and that the flags do not name."""

    # ---- the others

    @cached_property
    def _urls(self) -> list[str]:
        members = (*self.disk.members, *(self.noted.members if self.noted else ()))
        urls = {*self.flags.other_urls, *(url for member in members for url in member.peer_urls)}
        return sorted(urls - self.flags.own_urls)

    @cached_property
    def _answers(self) -> Mapping[str, Running | Waiting]:
        return self._network.ask(self._urls)

    def _running_at(self, urls: Collection[str]) -> dict[str, Running]:
        return {url: one for url in urls if isinstance(one := self._answers.get(url), Running)}

    @cached_property
    def running_listed(self) -> dict[str, Running]:
        return self._running_at(self.flags.other_urls)

    @cached_property
    def running(self) -> dict[str, Running]:
        """An address from the old data counts unless it is now another cluster's."""
        known, found = {member.id for member in self.known}, self._running_at(self._urls).items()
        same = {url: one for url, one in found if any(m.id in known for m in one.members)}
        return self.running_listed | same

    @cached_property
    def waiting(self) -> dict[str, Waiting]:
        listed = ((name, url) for name, urls in self.flags.others.items() for url in urls)
        return {
            name: one for name, url in listed if isinstance(one := self._answers.get(url), Waiting)
        }

    @cached_property
    def majority_runs(self) -> bool:
        for answer in self.running.values():
            urls = {url for url, other in self.running.items() if other.cluster == answer.cluster}
            voters = [member for member in answer.members if not member.is_learner]
            if 2 * sum(not urls.isdisjoint(member.peer_urls) for member in voters) > len(voters):
                return True
        return False

    @cached_property
    def reaches_endpoint(self) -> bool:
        return not all(map(self._network.connect_error, self._network.given))

    @cached_property
    def mute(self) -> str:
        """The URL of a member that accepts connections but does not answer: it may be healthy."""
        lists = (*self.flags.others.values(), *(member.peer_urls for member in self.known))
        silent = (urls[0] for urls in lists if self._answers.keys().isdisjoint(urls))
        return next((url for url in silent if not self._network.connect_error(url)), "")

    @cached_property
    def absent(self) -> tuple[str, str, str] | None:
        """The name and URL of a listed member that does not say that it waits, and the cause."""
        for name, (url, *_) in self.flags.others.items():
            if name not in self.waiting:
                cause = self._network.connect_error(url)
                return name, url, cause or "no answer; check the peer certificates"
        return None

    def is_void(self, cluster: int, member: int) -> bool:
        """Whether running members show that this id was removed, or has already run with data."""
        answers = (one for one in self.running_listed.values() if one.cluster == cluster)
        known = [one for answer in answers for one in answer.members]
        listed = [one for one in known if one.id == member]
        return any(one.client_urls for one in listed) if listed else bool(known)

    def own_entries(self, members: Sequence[Member]) -> list[Member]:
        return [one for one in members if not self.flags.own_urls.isdisjoint(one.peer_urls)]

    # ---- recoveries

    @cached_property
    def other_clusters(self) -> dict[str, Copy]:
        """The running members of clusters other than the data's, by URL."""
        found = self._running_at(self._urls) if self.disk.cluster or self.noted else {}
        found = {url: one for url, one in found.items() if one.cluster != self.disk.cluster}
        copies = self._network.standings(list(found))
        return {
            url: copies.get(url) or Copy(url, "foreign", one.cluster, members=(*one.members,))
            for url, one in found.items()
        }

    @cached_property
    def replacer(self) -> Copy | None:
        """A running member of a cluster that replaces the data, or the data that was set aside."""
        replaced = set(self.noted.lineage.replaced if self.noted else ())
        for other in self.other_clusters.values():
            continues = other.cluster not in replaced and replaced & {*other.lineage.replaced}
            if other.replaces(self.disk.copy) if self.disk.cluster else continues:
                return other
        return None

    @property
    def successor(self) -> Successor | None:
        other = self.replacer
        return other and Successor(other.cluster, other.lineage, other.members)

    @property
    def is_maker(self) -> bool:
        """Whether this member is about to start the cluster that was rebuilt here."""
        noted = self.noted
        is_own = (
            noted and noted.cluster == self.disk.cluster and self.own_entries(noted.members[:1])
        )
        return bool(is_own and self._urls)

    @cached_property
    def neighbours(self) -> Mapping[str, Copy]:
        """The other clusters to check. Once a voter of the data's runs, that has been done."""
        for url, answer in self._running_at(self._urls).items():
            votes = any(url in one.peer_urls and not one.is_learner for one in answer.members)
            if votes and answer.cluster == self.disk.cluster:
                return {}
        starting = self._network.standings(self._urls) if self.is_maker else {}
        return {**starting, **self.other_clusters} if self.disk.cluster else {}

    # ---- the data

    @cached_property
    def is_unused(self) -> bool:
        return self.disk.verdict.state == "empty" and not self._data.was_damaged()

    @property
    def is_sole_voter(self) -> bool:
        if self.disk.members:
            return all(member.is_learner for member in self.known)
        return self.flags.is_new and not self.expects_others

    @property
    def expects_others(self) -> bool:
        return bool(self.flags.others or self.flags.foreign_endpoints or self.config.read_replica)

    @cached_property
    def unusable(self) -> str:
        """Why there are files that etcd must not start on, or ""."""
        found = self.disk.verdict
        if found.state in ("empty", "damaged"):
            return found.reason
        if self.flags.discards(found.cluster_id):
            return f"the cluster {found.cluster_id:x} is to be discarded"
        if self.loss or self.is_forced or not found.reason:
            return self.loss
        # With a truncated log, it could vote for a candidate that lacks acknowledged writes.
        is_needed = self.is_sole_voter if found.state == "doubtful" else not self.majority_runs
        return "" if is_needed else found.reason

    @property
    def is_usable(self) -> bool:
        return self.disk.verdict.state != "empty" and not self.unusable

    # ---- a new cluster

    @cached_property
    def may_found(self) -> bool:
        flags = self.flags
        if self.noted or flags.objection or flags.leaves_first_start or not flags.is_listed:
            return False
        return not self.is_usable if flags.restore else flags.is_new and self.is_unused

    @cached_property
    def new_cluster(self) -> int:
        """The id of the cluster to found; 0 while the member that chooses it is silent."""
        flags = self.flags
        if flags.builder == self.config.name:
            return flags.cluster_id(flags.token)
        return self.waiting[flags.builder].cluster if flags.builder in self.waiting else 0

    def agreement(self, cluster: int) -> str:
        return self._data.read(self.flags.agreement(cluster)) if self.may_found else ""

    @cached_property
    def seat(self) -> tuple[int, int] | None:
        """The running cluster that this member has agreed to, and its unused id there."""
        clusters = {answer.cluster for answer in self.running.values()}
        cluster = next(filter(self.agreement, clusters), 0)
        if self.flags.restore:  # a member of the replaced cluster may run too
            same = [m for a in self.running.values() if a.cluster == cluster for m in a.members]
            ids = [member.id for member in self.own_entries(same) if not member.is_learner]
        else:
            is_only = clusters == {cluster} == {self.new_cluster}
            ids = [member_id(self.config.members[self.config.name], self.flags.token)] * is_only
        return (cluster, ids[0]) if ids and not self.is_void(cluster, ids[0]) else None
