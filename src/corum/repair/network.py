"""Asks the other members, on their peer and client URLs, on behalf of a member that has not
started."""

from __future__ import annotations

from collections.abc import Sequence

from corum.client.options import Options, Tls
from corum.client.sockets import connect_error
from corum.common.retry import Blocked
from corum.daemon import standing
from corum.daemon.initial_members import check_version
from corum.daemon.joining import Running, cluster_version
from corum.daemon.settings import Settings
from corum.daemon.standing import Standing
from corum.daemon.tls import PortTls
from corum.repair.admin import Admin
from corum.repair.beacon import Waiting, ask_peers


class Network(Admin):
    """An administrator who also has the member's certificates."""

    def __init__(self, settings: Settings, options: Options, given: Sequence[str]) -> None:
        super().__init__(options.replace(tls=options.tls or _own_tls(settings.client_tls)), given)
        self._settings = settings
        self._dial_tls = settings.peer_tls and settings.peer_tls.client()

    def ask(self, peer_urls: Sequence[str]) -> dict[str, Running | Waiting]:
        """Return the answers of those URLs at which a member or a beacon listens."""
        return ask_peers(peer_urls, self._dial_tls, self._settings.local_address)

    def standings(self, peer_urls: Sequence[str]) -> dict[str, Standing]:
        """Return how far the data reaches at each URL that answers."""
        return standing.ask(peer_urls, self._dial_tls, self._settings.local_address)

    def connect_error(self, url: str) -> str:
        """Return why nothing accepts a connection at the URL, or ""."""
        return connect_error(url)

    def check_version(self, peer_urls: Sequence[str]) -> None:
        """Make sure that this member could run beside these. Raises Blocked, BootstrapError."""
        version = cluster_version(peer_urls, self._dial_tls, self._settings.local_address)
        if version is None:
            urls = ",".join(peer_urls)
            raise Blocked(f"no cluster version from {urls}: check the peer certificates")
        check_version(version, self._settings.node.cluster_version)


def _own_tls(port: PortTls | None) -> Tls | None:
    """Return the member's certificates as client TLS settings."""
    return port and Tls(
        ca_file=port.ca_file or None,
        cert_file=port.client_cert_file,
        key_file=port.client_key_file,
        skip_verify=port.self_signed,
    )
