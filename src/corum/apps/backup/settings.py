"""The agent's intervals and limits."""

from __future__ import annotations

from corum.values import GIB, MIB, value


@value
class Settings:
    interval_s: float = 1.0  # between two log files
    snapshot_interval_s: float = 6 * 3600.0
    retention_s: float = 168 * 3600.0
    accepts_new_cluster: bool = False
    heartbeat_s: float = 10.0  # between two log files while nothing changes
    takeover_s: float = 15.0  # without a new log file, before a standby agent takes over
    retry_s: float = 1.0  # after all endpoints have failed
    stall_s: float = 60.0  # without an event, although the cluster is ahead
    file_bytes: int = 8 * MIB  # a log file is written early at this size
    changes_bytes: int = GIB  # a snapshot is taken early after this, or four times its own size
    message_bytes_max: int = 16 * MIB  # larger watch responses are requested in fragments
