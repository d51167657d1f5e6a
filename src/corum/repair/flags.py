"""Reads a member's place in a cluster from its flags, and compares that with its old data."""

from __future__ import annotations

from collections.abc import Sequence

from corum.common.addresses import parse
from corum.config import Config
from corum.membership.bootstrap import BootstrapError
from corum.repair.founding import Founding
from corum.repair.local_data import LocalData


class Flags:
    """The flags of etcd, with the `endpoints` that the user has named."""

    def __init__(self, config: Config, endpoints: Sequence[str], founding: Founding) -> None:
        self._config = config
        self._founding = founding
        self.own_urls = {*config.initial_advertise_peer_urls, *config.members.get(config.name, ())}
        """The peer URLs, also as --initial-cluster spells them."""
        self.others = {name: urls for name, urls in config.members.items() if name != config.name}
        self.other_urls = [url for urls in self.others.values() for url in urls]
        own = (*config.advertise_client_urls, *config.listen_client_urls)
        self.foreign_endpoints = set(map(_host_port, endpoints)) - set(map(_host_port, own))
        self.has_discovery = bool(
            config.discovery or config.discovery_srv or config.discovery_endpoints
        )
        self.is_listed = config.name in config.members and not self.has_discovery

    def objection(self) -> str:
        """Return which flag keeps this member from founding a cluster, or "".

        It is no error, because the flag may be left over while the member only has to rejoin.
        """
        config = self._config
        if config.force_new_cluster:
            return "it has --force-new-cluster, but no good data"
        if config.read_replica:
            return "it is a read replica"
        if self._founding.replaces_data and not self.is_listed:
            return "--restore-from needs all members in --initial-cluster"
        return ""

    def is_leftover(self, data: LocalData, cluster: int, *, repair_only: bool) -> bool:
        """Whether a lone member's data is unused, and must not take this member's place.

        Debian's package starts such a member when it is installed. Raises BootstrapError if the
        lone member of another cluster has been used.
        """
        config, restores = self._config, self._founding.replaces_data
        if not (restores or self.others or config.read_replica or self.foreign_endpoints):
            return False
        stored = data.known_members()
        is_elsewhere = any(self.own_urls.isdisjoint(one.peer_urls) for one in stored)
        if (restores or is_elsewhere) and data.holds_nothing():
            return True
        is_renamed = any(one.name not in ("", config.name) for one in stored)
        # Plain etcd starts on such data, and so does the Debian package that takes its place.
        is_refused = (is_renamed and not repair_only) or (restores and self.others)
        if is_elsewhere and is_refused and not self._founding.discards(cluster):
            raise BootstrapError(
                f"{config.data_dir} holds the keys of a cluster ({cluster:x}) whose only "
                f"member is {stored[0].name} at {stored[0].peer_urls[0]}, but --initial-cluster "
                "describes another: correct the flags, or move that directory aside"
            )
        return False


def _host_port(url: str) -> tuple[str, int]:
    _, host, port = parse(url)
    return "127.0.0.1" if host in ("localhost", "0.0.0.0") else host, port
