"""Health, statistics and metrics of a node."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from corum import errors
from corum.backend import BackendCorrupt
from corum.common.plain_text import printable
from corum.common.values import JsonObject, value
from corum.common.versions import Emulated
from corum.raft import Role
from corum.server.core.peering import Appends
from corum.server.core.space import CORRUPT, NOSPACE
from corum.server.node import Node
from corum.server.services import node_metrics
from corum.v2store.gojson import format_time

_PROBED_KEY: Final = b"\0"
_ALARMS: Final = {NOSPACE: "NOSPACE", CORRUPT: "CORRUPT"}
_STATES: Final = {
    Role.FOLLOWER: "StateFollower",
    Role.CANDIDATE: "StateCandidate",
    Role.LEADER: "StateLeader",
    Role.PRE_CANDIDATE: "StatePreCandidate",
}


@value
class Facts:
    """A member's status, as far as it is known locally."""

    alarms: tuple[str, ...]  # "NOSPACE", "CORRUPT"
    has_leader: bool
    is_learner: bool


class Monitoring:
    """A read-only view of the node.

    It reports on every part, so it is the only service that gets the whole node.
    """

    def __init__(self, node: Node) -> None:
        self._node = node

    def identity(self) -> JsonObject:
        node = self._node
        return {"member": printable(node.config.name), "member_id": f"{node.members.local:x}"}

    def facts(self) -> Facts:
        node = self._node
        alarms = tuple(_ALARMS.get(alarm, "UNKNOWN") for _, alarm in node.alarms.get(0, 0))
        # A joining member may turn out to be a learner while a probe waits for its read.
        is_learner = node.members.is_learner or node.members.me is None
        return Facts(alarms, node.state.leader != 0, is_learner)

    def read(self, serializable: bool, then: Callable[[str | None], None]) -> None:
        """Probe the read path, and call `then(None)` or `then(error text)`."""

        def failed(error: BaseException) -> None:
            then(error.text if isinstance(error, errors.EtcdError) else str(error) or repr(error))

        def read_store() -> None:
            try:
                self._node.store.get(_PROBED_KEY)
            except BackendCorrupt:
                raise  # stops the member
            except Exception as error:  # whatever the storage engine raises is the probe's answer
                failed(error)
            else:
                then(None)

        if serializable:
            read_store()
        else:
            self._node.reads.confirm(read_store, failed)

    def set_constants(self, emulated: Emulated, features: Mapping[str, bool]) -> None:
        node_metrics.set_constants(self._node.metrics, self._node, emulated, features)

    def refresh(self, versions: Mapping[str | None, int], transport: Mapping[str, int]) -> None:
        """Update the metrics, given the calls by client version and the transport's counters."""
        node_metrics.refresh(self._node.metrics, self._node, versions, transport)

    def raft_status(self) -> dict[str, object]:
        found = self._node.raft.status()
        return {
            "id": f"{found.id:x}",
            "term": found.term,
            "vote": f"{found.vote:x}",
            "commit": found.commit,
            "lead": f"{found.leader:x}",
            "raftState": f"State{found.role.name.title()}",
            "applied": found.applied,
        }

    def self_stats(self) -> JsonObject:
        """Return the document of /v2/stats/self."""
        node = self._node
        now_ns = node.ports.unix_time_ns()
        return {
            "name": node.config.name,
            "id": f"{node.members.local:x}",
            "state": _STATES[node.state.role],
            "startTime": format_time(node.leadership.started_unix_ns),
            "leaderInfo": {
                "leader": f"{node.state.leader:x}" if node.state.leader else "",
                "uptime": _go_duration(now_ns - node.leadership.since_unix_ns),
                "startTime": format_time(node.leadership.since_unix_ns),
            },
            **_appends("recv", node.ports.peers.appends_received, node.state.now_ns),
            **_appends("send", node.ports.peers.appends_sent, node.state.now_ns),
        }

    def leader_stats(self) -> JsonObject | None:
        """Return the document of /v2/stats/leader, or None on a follower."""
        node = self._node
        if not node.state.is_leader:
            return None
        links = {f"{member:x}": link for member, link in node.ports.peers.statistics().items()}
        followers = {member: links[member].to_json() for member in sorted(links)}
        return {"leader": f"{node.members.local:x}", "followers": followers}


def _appends(which: str, appends: Appends, now_ns: int) -> dict[str, float]:
    """Return the append count for one direction, and its rates if they are nonzero."""
    messages_s, bytes_s = appends.rates(now_ns)
    rates = {f"{which}PkgRate": messages_s, f"{which}BandwidthRate": bytes_s}
    found = {name: rate for name, rate in rates.items() if rate}
    return {f"{which}AppendRequestCnt": appends.total, **found}


def _go_duration(nanoseconds: int) -> str:
    from corum.common.gotext import format_duration

    return format_duration(max(nanoseconds, 0))
