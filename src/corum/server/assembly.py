"""Builds the services from the parts of a node."""

from __future__ import annotations

from corum.server.node import Node
from corum.server.services.auth import AuthService
from corum.server.services.cluster import ClusterService
from corum.server.services.concurrency import ElectionService, LockService
from corum.server.services.interface import Services
from corum.server.services.kv import KvService
from corum.server.services.lease import LeaseService
from corum.server.services.maintenance import MaintenanceService
from corum.server.services.monitoring import Monitoring
from corum.server.services.multi_step import StepContext
from corum.server.services.usage import UsageService
from corum.server.services.v2 import V2Service
from corum.server.services.watch import WatchService
from corum.server.traffic.meter import Meter


def services_of(node: Node) -> Services:
    """Build the node's services. Call this only once per node, because some keep state."""
    ports, config, admission, out = node.ports, node.config, node.admission, node.out
    auth, proposals, reads, state = node.auth, node.proposals, node.reads, node.state
    steps = _step_context(node)
    return Services(
        admission=admission,
        kv=KvService(
            auth,
            node.key_writes,
            reads,
            node.ranges,
            proposals,
            node.compactions,
            node.applier.counted,
        ),
        watch=WatchService(
            config, state, node.watch, node.applier, auth, node.open_readers, out, ports.rng
        ),
        lease=_lease(node),
        auth=AuthService(admission, auth, proposals, reads, out),
        cluster=ClusterService(
            state, node.members, node.reconfiguration, reads, node.headers, out, ports
        ),
        maintenance=_maintenance(node),
        lock=LockService(steps),
        election=ElectionService(steps),
        v2=V2Service(node.v2, state, reads, ports),
        monitoring=Monitoring(node),
        usage=UsageService(state, node.backend, ports.jobs),
        meter=Meter(state, admission, node.watch, out, ports, ports.logger, config.slow_request_ns),
        out=out,
        streams=node.streams,
        deadlines=node.deadlines,
        config=config,
        clock=ports,
        logger=ports.logger,
        report_bug=ports.bug,
        log_synced=node.driver.synced,
    )


def _lease(node: Node) -> LeaseService:
    return LeaseService(
        node.lessor,
        node.leases,
        node.proposals,
        node.space,
        node.store,
        node.headers,
        node.out,
        node.ports.jobs,
        node.ports.rng,
    )


def _maintenance(node: Node) -> MaintenanceService:
    return MaintenanceService(
        node.config,
        node.state,
        node.members,
        node.backend,
        node.store,
        node.space,
        node.alarms,
        node.hashing,
        node.defragmentation,
        node.downloads,
        node.handover,
        node.versions,
        node.proposals,
        node.reads,
        node.headers,
        node.out,
    )


def _step_context(node: Node) -> StepContext:
    return StepContext(
        node.admission,
        node.auth,
        node.open_readers,
        node.space,
        node.proposals,
        node.reads,
        node.ranges,
        node.applier,
        node.store,
        node.streams,
        node.headers,
        node.out,
        node.ports.rng,
        node.ports.bug,
    )
