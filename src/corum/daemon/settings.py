"""Settings of a running member, from flags or from a program that embeds one."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from corum.api.http.routes import Rules
from corum.common import versions
from corum.common.values import value
from corum.daemon.tls import PortTls
from corum.server.core.ports import NodeConfig


@value
class Settings:
    """A member's settings.

    If `data_dir` is None, all data stays in memory. Port 0 in a listen URL selects a free port.
    """

    node: NodeConfig
    data_dir: str | None
    initial_cluster: Mapping[str, Sequence[str]]
    initial_advertise_peer_urls: Sequence[str]
    listen_client_urls: list[str]
    listen_peer_urls: list[str]
    wal_dir: str | None = None
    initial_cluster_state: str = "new"
    force_new_cluster: bool = False
    initial_corrupt_check: bool = False
    initial_cluster_token: str = "etcd-cluster"
    listen_metrics_urls: list[str] | tuple[str, ...] = ()
    listen_client_http_urls: list[str] | tuple[str, ...] = ()
    reuse_port: bool = False
    local_address: str | None = None
    """The source IP address of connections to other members; None lets the system choose."""
    connections_max: int = 0
    """Limit on client connections. With 0, only the file descriptor limit applies."""
    streams_max: int = 4_294_967_295
    keepalive_min_time_ms: int = 5_000
    keepalive_interval_ms: int = 7_200_000
    keepalive_timeout_ms: int = 20_000
    pre_vote: bool = True
    sync: bool = True
    max_snapshots: int = 5
    max_wals: int = 5
    max_learners: int = 1
    http: Rules = Rules()
    client_tls: PortTls | None = None
    peer_tls: PortTls | None = None
    defragment_bytes: int = 0
    """Defragment at startup if that frees at least this much; 0: never."""
    metrics_client_cert_auth: bool = False
    audit_log: str = ""
    """The path of the audit log, or "" to disable it."""
    space_recovery: str = "auto"
    """Space recovery is enabled unless this is `off`."""
    emulate_version: str = versions.DEFAULT
