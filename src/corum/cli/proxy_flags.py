"""Flags of `etcd gateway start` and `etcd grpc-proxy start`, with etcd's help texts."""

from __future__ import annotations

from typing import Final

from corum.cli.flags import Flag, boolean, duration, integer, text

SECOND_NS: Final = 1_000_000_000
LISTEN: Final = "127.0.0.1:23790"


def strings(name: str, default: tuple[str, ...], help: str) -> Flag:
    """Define a flag that takes a comma-separated list."""
    return Flag(name, "strings", default, help)


# fmt: off
GATEWAY: Final = (
    text("listen-addr", LISTEN, "listen address"),
    text("discovery-srv", "", "DNS domain used to bootstrap initial cluster"),
    text("discovery-srv-name", "", "service name to query when using DNS discovery"),
    boolean("insecure-discovery", "accept insecure SRV records"),
    text("trusted-ca-file", "", "path to the client server TLS CA file for verifying the discovered endpoints when discovery-srv is provided."),
    strings("endpoints", ("127.0.0.1:2379",), "comma separated etcd cluster endpoints"),
    duration("retry-delay", 60 * SECOND_NS, "duration of delay before retrying failed endpoints"),
)

GRPC_PROXY: Final = (
    text("listen-addr", LISTEN, "listen address"),
    text("discovery-srv", "", "domain name to query for SRV records describing cluster endpoints"),
    text("discovery-srv-name", "", "service name to query when using DNS discovery"),
    text("metrics-addr", "", "listen for endpoint /metrics requests on an additional interface"),
    boolean("insecure-discovery", "accept insecure SRV records"),
    strings("endpoints", ("127.0.0.1:2379",), "comma separated etcd cluster endpoints"),
    duration("endpoints-auto-sync-interval", 0, "etcd endpoints auto sync interval (disabled by default)"),
    duration("dial-keepalive-time", 0, "keepalive time for client(grpc-proxy) connections (default 0, disable)."),
    duration("dial-keepalive-timeout", 20 * SECOND_NS, "keepalive timeout for client(grpc-proxy) connections (default 20s)."),
    boolean("permit-without-stream", "Enable client(grpc-proxy) to send keepalive pings even with no active RPCs."),
    text("advertise-client-url", LISTEN, "advertise address to register (must be reachable by client)"),
    text("resolver-prefix", "", "prefix to use for registering proxy (must be shared with other grpc-proxy members)"),
    integer("resolver-ttl", 0, "specify TTL, in seconds, when registering proxy endpoints"),
    text("namespace", "", "string to prefix to all keys for namespacing requests"),
    boolean("enable-pprof", 'Enable runtime profiling data via HTTP server. Address is at client URL + "/debug/pprof/"'),
    text("data-dir", "default.proxy", "Data directory for persistent data"),
    integer("max-send-bytes", 1_572_864, "message send limits in bytes (default value is 1.5 MiB)"),
    integer("max-recv-bytes", 2_147_483_647, "message receive limits in bytes (default value is math.MaxInt32)"),
    duration("grpc-keepalive-min-time", 5 * SECOND_NS, "Minimum interval duration that a client should wait before pinging proxy."),
    duration("grpc-keepalive-interval", 7_200 * SECOND_NS, "Frequency duration of server-to-client ping to check if a connection is alive (0 to disable)."),
    duration("grpc-keepalive-timeout", 20 * SECOND_NS, "Additional duration of wait before closing a non-responsive connection (0 to disable)."),
    # TLS for connections to members.
    text("cert", "", "identify secure connections with etcd servers using this TLS certificate file"),
    text("key", "", "identify secure connections with etcd servers using this TLS key file"),
    text("cacert", "", "verify certificates of TLS-enabled secure etcd servers using this CA bundle"),
    boolean("insecure-skip-tls-verify", "skip authentication of etcd server TLS certificates (CAUTION: this option should be enabled only for testing purposes)"),
    # TLS for connections from clients.
    text("cert-file", "", "identify secure connections to the proxy using this TLS certificate file"),
    text("key-file", "", "identify secure connections to the proxy using this TLS key file"),
    text("trusted-ca-file", "", "verify certificates of TLS-enabled secure proxy using this CA bundle"),
    strings("listen-cipher-suites", (), "Comma-separated list of supported TLS cipher suites between client/proxy (empty will be auto-populated by Go)."),
    boolean("auto-tls", "proxy TLS using generated certificates"),
    text("client-crl-file", "", "proxy client certificate revocation list file."),
    Flag("self-signed-cert-validity", "uint", 1, "The validity period of the proxy certificates, unit is year"),
    text("tls-min-version", "TLS1.2", "Minimum TLS version supported by grpc proxy. Possible values: TLS1.2, TLS1.3."),
    text("tls-max-version", "", "Maximum TLS version supported by grpc proxy. Possible values: TLS1.2, TLS1.3 (empty defers to Go)."),
    boolean("experimental-serializable-ordering", "Ensure serializable reads have monotonically increasing store revisions across endpoints."),
    text("experimental-leasing-prefix", "", "leasing metadata prefix for disconnected linearized reads."),
    boolean("experimental-enable-grpc-logging", "logging all grpc requests and responses"),
    boolean("debug", "Enable debug-level logging for grpc-proxy."),
    Flag("max-concurrent-streams", "uint", 4_294_967_295, "Maximum concurrent streams that each client can open at a time."),
)
# fmt: on
