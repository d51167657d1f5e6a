"""A member's part in founding an empty cluster."""

from __future__ import annotations

from collections.abc import Mapping

from corum.common.retry import Blocked
from corum.config import Config
from corum.daemon import host_names
from corum.membership.bootstrap import FirstList, static
from corum.membership.members import cluster_id, member_id
from corum.repair.local_data import LocalData
from corum.telemetry.logger import Logger


class Founding:
    """The cluster of --initial-cluster, which is founded when all its members have agreed."""

    replaces_data = False
    """Whether it may take the place of an earlier cluster."""

    def __init__(self, config: Config, data: LocalData, logger: Logger) -> None:
        self._config = config
        self._data = data
        self._logger = logger
        self._token = config.initial_cluster_token
        self.offer = ""
        """One word that the other members must know besides the cluster's id, or nothing."""
        self.is_agreed = data.agreement(self._agreement) is not None

    @property
    def _agreement(self) -> str:
        return f"member/bootstrap-{self.cluster_id:x}"

    @property
    def cluster_id(self) -> int:
        return cluster_id([member_id(urls, self._token) for urls in self._config.members.values()])

    @property
    def member_id(self) -> int:
        return member_id(self._config.members[self._config.name], self._token)

    def discards(self, cluster: int) -> bool:
        """Whether the operator has given up that cluster's data."""
        return False

    def declined(self, cluster: int, *, has_quorum: bool) -> None:
        """Log why nothing is founded: that cluster has a quorum, or else data on this machine."""

    def prepare(self, offers: Mapping[str, str]) -> None:
        """Settle what to found, given the offers of all other members by name. Raises Blocked."""
        for name, offer in offers.items():
            if offer:
                raise Blocked(f"{name} waits to restore a backup: give all the same --restore-from")

    def agree(self) -> None:
        """Record durably that this member has seen all others wait for the same cluster."""
        self._data.agree(self._agreement, "")
        self.is_agreed = True

    def found(self) -> None:
        """Create this member's log."""
        self._logger("info", "bootstrapping a new cluster", cluster_id=f"{self.cluster_id:x}")
        self._data.create(self._first_list())

    def _first_list(self) -> FirstList:
        config = self._config
        urls = config.initial_advertise_peer_urls
        return static(config.members, self._token, config.name, urls, host_names.resolver())
