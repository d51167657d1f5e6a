"""Client options: endpoints, TLS, credentials and timeouts."""

from __future__ import annotations

from corum.common.addresses import Address, parse, split

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence

DEFAULT_ENDPOINT = "127.0.0.1:2379"
TIMEOUT_S = 5.0
DIAL_TIMEOUT_S = 2.0
DEFAULT = -1.0  # selects the session's timeout, since None means no timeout
KEEPALIVE_MIN_S = 10
"""Minimum ping interval, as in grpc-go: etcd closes connections that ping more often."""
RECV_MAX_BYTES = 2**31 - 1


class Tls:
    """TLS settings: server verification and the client certificate. All files are PEM.

    Raises ValueError for a certificate without key, or the other way round.
    """

    __slots__ = ("ca_file", "cert_file", "key_file", "server_name", "skip_verify")

    def __init__(
        self,
        *,
        ca_file: str | None = None,
        cert_file: str | None = None,
        key_file: str | None = None,
        server_name: str | None = None,
        skip_verify: bool = False,
    ) -> None:
        if bool(cert_file) != bool(key_file):
            there, missing = ("certificate", "key") if cert_file else ("key", "certificate")
            raise ValueError(f"a client {there} is given without its {missing}: name both files")
        self.ca_file = ca_file
        self.cert_file = cert_file
        self.key_file = key_file
        self.server_name = server_name
        self.skip_verify = skip_verify


class Options:
    """The settings of a session. Times are in seconds. Raises ValueError for an invalid endpoint.

    timeout_s: the time limit of a call including its retries; None means no limit.

    keepalive_s: ping a connection after this much idle time (at least 10 s), and close it if no
    reply arrives within `keepalive_timeout_s`. 0 disables pings.

    prefer_leader: send calls to the leader's endpoint. The client looks up the leader at the start,
    after failures, and before a call if the last lookup is more than ten seconds old.
    """

    __slots__ = (
        "dial_timeout_s", "endpoints", "keepalive_s", "keepalive_timeout_s", "password",
        "prefer_leader", "recv_max_bytes", "timeout_s", "tls", "token", "user",
    )  # fmt: skip

    def __init__(
        self,
        endpoints: str | Sequence[str] = DEFAULT_ENDPOINT,
        *,
        user: str | None = None,
        password: str | None = None,
        token: str | None = None,
        tls: Tls | None = None,
        timeout_s: float | None = TIMEOUT_S,
        dial_timeout_s: float = DIAL_TIMEOUT_S,
        keepalive_s: float = 0,
        keepalive_timeout_s: float = 6,
        recv_max_bytes: int = RECV_MAX_BYTES,
        prefer_leader: bool = False,
    ) -> None:
        self.endpoints = tuple(split(endpoints))
        if not self.endpoints:
            raise ValueError("no endpoints: give HOST:PORT of at least one member")
        for endpoint in self.endpoints:
            parse(endpoint)
        self.user = user
        self.password = password
        self.token = token
        self.tls = tls
        self.timeout_s = timeout_s
        self.dial_timeout_s = dial_timeout_s
        self.keepalive_s = keepalive_s and max(keepalive_s, KEEPALIVE_MIN_S)
        self.keepalive_timeout_s = keepalive_timeout_s
        self.recv_max_bytes = recv_max_bytes
        self.prefer_leader = prefer_leader


def target(endpoint: str, *, tls: bool) -> str:
    """Return the address to connect to: "http(s)://host:port" or "unix(s)://path".

    `tls` chooses the scheme only if the endpoint has none. Raises BadAddress.
    """
    address = parse(endpoint)
    if not address.host:  # ":2379", as for a listener
        address = Address(address.scheme, "localhost", address.port)
    return address.url("https" if tls else "http")
