"""Copies a node's counters into its metrics when `/metrics` is requested.

Histograms are the exception: they are updated where the time is measured, once per batch.
"""

from __future__ import annotations

from collections.abc import Mapping

from corum.common.versions import BUILD_VERSION, Emulated, go_version, without_patch
from corum.server.node import Node
from corum.telemetry.metrics import Metrics, Mvcc, Server

_V2_READS = {"gets": "get"}
_V2_WRITES = {
    "sets": "set",
    "create": "create",
    "update": "update",
    "delete": "delete",
    "compareAndSwap": "compareAndSwap",
    "compareAndDelete": "compareAndDelete",
}
_ALARMS = {1: "NOSPACE", 2: "CORRUPT"}


def set_constants(
    metrics: Metrics, node: Node, emulated: Emulated, features: Mapping[str, bool]
) -> None:
    """Set the metrics that never change."""
    metrics.server.id.labels(f"{node.members.local:x}").set(1)
    metrics.server.version.labels(emulated.server).set(1)
    metrics.server.go_version.labels(go_version()).set(1)
    metrics.server.build_info.labels(BUILD_VERSION).set(1)
    for name, on in features.items():
        metrics.server.feature_enabled.labels(name, "").set(float(on))


def _server(server: Server, node: Node) -> None:
    state = node.state
    server.has_leader.set(state.leader != 0)
    server.is_leader.set(state.is_leader)
    server.is_learner.set(node.members.is_learner)
    server.leader_changes_seen_total.value = node.leadership.changes_total
    server.proposals_committed_total.set(state.committed)
    server.proposals_applied_total.set(state.applied_index)
    server.proposals_pending.set(len(node.proposals.waiting))
    server.proposals_failed_total.value = node.proposals.failed_total
    server.slow_read_indexes_total.value = node.reads.slow_total
    server.read_indexes_failed_total.value = node.reads.failed_total
    server.heartbeat_send_failures_total.value = node.slowness.late_heartbeats_total
    server.slow_apply_total.value = node.slowness.slow_applies_total
    server.quota_backend_bytes.set(node.space.quota_bytes)
    quota = node.space.quota_bytes
    server.quota_used_ratio.set(node.space.used_bytes / quota if quota else 0)
    server.learner_promote_successes.value = node.reconfiguration.promotions_total
    server.snapshot_apply_in_progress_total.set(node.installation.installing)
    server.lease_expired_total.value = node.leases.expired_total
    server.auth_revision.set(node.auth.store.revision)
    server.logins_failed_total.value = node.auth.logins.failed_total
    for size, queue in (("medium", node.ranges.medium), ("large", node.ranges.large)):
        server.reads_waiting.labels(size).set(queue.waiting)
        server.read_answer_bytes.labels(size).set(queue.held_bytes)
        server.reads_refused_total.labels(size).value = queue.refused_total


def _mvcc(mvcc: Mvcc, node: Node) -> None:
    counted, store, watch = node.applier.counted, node.store, node.watch
    mvcc.range_total.value = node.ranges.ranges_total + counted.ranges
    mvcc.put_total.value = counted.puts
    mvcc.total_put_size_in_bytes.set(counted.put_bytes)
    mvcc.delete_total.value = counted.deletes
    mvcc.txn_total.value = counted.txns
    mvcc.db_total_size_in_bytes.set(node.backend.size)
    mvcc.db_total_size_in_use_in_bytes.set(node.backend.size_in_use)
    mvcc.db_open_read_transactions.set(node.backend.open_views)
    mvcc.keys_total.set(store.keys_total)
    mvcc.current_revision.set(store.revision)
    mvcc.compact_revision.set(store.compacted)
    mvcc.events_total.value = watch.events_total
    mvcc.watcher_total.set(watch.watcher_count)
    mvcc.watch_stream_total.set(watch.stream_count)
    mvcc.slow_watcher_total.set(watch.slow_count)


def _peers(metrics: Metrics, node: Node) -> None:
    network, local = metrics.network, f"{node.members.local:x}"
    network.known_peers.clear()
    network.active_peers.clear()
    network.known_peers.labels(local, local).set(1)
    peers = node.ports.peers
    for member, found in peers.statistics().items():
        remote = f"{member:x}"
        network.known_peers.labels(local, remote).set(1)
        network.active_peers.labels(local, remote).set(float(peers.active_since(member) > 0))
        network.disconnected_peers_total.labels(local, remote).value = found.losses
        network.peer_sent_bytes_total.labels(remote).value = found.sent_bytes
        network.peer_received_bytes_total.labels(remote).value = found.received_bytes
        network.peer_sent_failures_total.labels(remote).value = found.fail
        network.snapshot_send_inflights_total.labels(remote).set(found.snapshots_going)
        network.snapshot_receive_inflights_total.labels(remote).set(found.snapshots_coming)
        network.snapshot_send_success.labels(remote).value = found.snapshots_sent
        network.snapshot_send_failures.labels(remote).value = found.snapshots_lost
        network.snapshot_receive_success.labels(remote).value = found.snapshots_received
        network.snapshot_receive_failures.labels(remote).value = found.snapshots_refused
    for address, count in peers.unreadable.items():
        network.peer_received_failures_total.labels(address).value = count


def refresh(
    metrics: Metrics, node: Node, versions: Mapping[str | None, int], moved: Mapping[str, int]
) -> None:
    """Copy the node's counters into the metrics, just before they are shown.

    `moved` holds the transport's statistics.
    """
    server = metrics.server
    _server(server, node)
    _mvcc(metrics.mvcc, node)
    metrics.disk.defrag_inflight.set(node.defragmentation.active)
    metrics.leases.granted_total.value = node.applier.granted_total
    metrics.leases.revoked_total.value = node.applier.revoked_total
    metrics.leases.renewed_total.value = node.leases.renewed_total
    _peers(metrics, node)
    metrics.network.client_grpc_received_bytes_total.value = moved["grpc_received_bytes"]
    metrics.network.client_grpc_sent_bytes_total.value = moved["grpc_sent_bytes"]
    server.stalled_answers_total.value = moved.get("stalled_answers", 0)
    for reason, count in node.reconfiguration.promotions_failed.items():
        server.learner_promote_failures.labels(reason).value = count
    server.alarms.clear()
    for member, alarm in node.alarms.get(0, 0):
        server.alarms.labels(f"{member:x}", _ALARMS.get(alarm, "UNKNOWN")).set(1)
    server.cluster_version.clear()
    if node.members.version:
        server.cluster_version.labels(without_patch(node.members.version)).set(1)
    for version, count in versions.items():
        if not count:
            continue
        server.client_requests_total.labels("unary", version or "unknown").value = count
    if metrics.grpc is not None and (streams := metrics.grpc.streams_started()):
        server.client_requests_total.labels("stream", "unknown").value = streams
    counts = node.v2.store.stats.counts
    for name, action in _V2_READS.items():
        metrics.v2.reads_total.labels(action).value = counts[name + "Success"]
        metrics.v2.reads_failed_total.labels(action).value = counts[name + "Fail"]
    for name, action in _V2_WRITES.items():
        metrics.v2.writes_total.labels(action).value = counts[name + "Success"]
        metrics.v2.writes_failed_total.labels(action).value = counts[name + "Fail"]
    metrics.v2.expires_total.value = counts["expireCount"]
    metrics.v2.watchers.value = node.v2.store.hub.count
    metrics.v2.watch_requests_total.value = node.v2.store.hub.requests_total
