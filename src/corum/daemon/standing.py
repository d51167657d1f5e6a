"""Describes a running member's data. `corum recover` reads that on the peer port."""

from __future__ import annotations

from typing import Final

from corum.backend import schema
from corum.datadir.markers import changed_ns, created_ns
from corum.datadir.stopped import DECODED_MAX, count_writes, has_v2_keys
from corum.membership.copies import IS_CORRUPT, Copy
from corum.membership.lineage import Lineage
from corum.server.core.space import CORRUPT
from corum.server.node import Node

ASK_MS: Final = 2_000


def of_node(node: Node, *, returns: bool) -> Copy:
    """Describe a running member."""
    log, members, config = node.raft.log, node.members, node.context.config
    first = max(node.state.backend_position[0] + 1, log.first_index())
    last = min(log.last_index, first + DECODED_MAX)
    decoded = log.slice(first, last + 1) if first <= last else []
    return Copy(
        name=config.name,
        state="running",
        cluster=members.cluster,
        member=members.local,
        revision=node.stores.kv.revision,
        unapplied=count_writes(decoded) + log.last_index - last,
        term=log.last_term(),
        index=log.last_index,
        time_ns=changed_ns(config.backend_path),
        created_ns=created_ns(config.backend_path),
        has_leader=node.state.leader != 0,
        has_v2_keys=has_v2_keys(node.v2.store),
        returns=returns,
        fault=IS_CORRUPT if node.stores.alarms.get(members.local, CORRUPT) else "",
        lineage=lineage_of(node),
        members=tuple(members),
        removed=tuple(members.removed),
    )


def lineage_of(node: Node) -> Lineage:
    return Lineage.decode(node.context.backend.get(schema.META, schema.REPLACES))
