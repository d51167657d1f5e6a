"""Logs a failed TLS handshake in etcd's format."""

from __future__ import annotations

from corum.common.values import TransportEvent
from corum.telemetry.logger import Logger


def log_failure(logger: Logger, port: str, event: TransportEvent) -> None:
    """Log a `HANDSHAKE_FAILED` event; `port` is "client" or "peer".

    The transport reports a limited burst of failures, and then a few each second.
    """
    _, _, peer, reason, suppressed = event
    fields = {"remote-addr": peer.address, "server-name": peer.server_name or "", "error": reason}
    if suppressed:
        fields["others-not-logged"] = suppressed
    # A probe that only opens the port is no reason for a warning.
    logger(
        "debug" if reason == "EOF" else "warn", f"rejected connection on {port} endpoint", **fields
    )
