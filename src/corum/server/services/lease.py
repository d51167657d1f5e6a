"""The Lease service (rpc §6): grants and revokes go through the log, renewals do not.

A renewal is answered by the primary alone; on any other member it is forwarded to the leader.
"""

from __future__ import annotations

from typing import Any, Final

from corum.common.values import LeaseId
from corum.pb import rpc
from corum.server.core.callers import Meta
from corum.server.core.context import NodeContext
from corum.server.core.operations import LEASE_GRANT, LEASE_REVOKE
from corum.server.core.proposals import Proposals
from corum.server.core.stores import Stores
from corum.server.leases.lifetimes import Leases
from corum.server.reads.lease_list import lease_list
from corum.server.services.calls import Rpc

INLINE_LEASES_MAX: Final = 1_000
"""The loop encodes lists of up to this many leases itself (1 ms). A worker encodes longer ones."""


class LeaseService:
    """LeaseGrant, LeaseRevoke, LeaseKeepAlive, LeaseTimeToLive, LeaseLeases."""

    def __init__(
        self, context: NodeContext, stores: Stores, leases: Leases, proposals: Proposals
    ) -> None:
        self._lessor = stores.lessor
        self._leases = leases
        self._proposals = proposals
        self._store = stores.kv
        self._headers = stores.headers
        self._out = context.out
        self._jobs = context.ports.jobs
        self._rng = context.ports.rng
        self._renewing: dict[int, int] = {}
        """The number of unanswered renewals on each stream."""
        self._ended: set[int] = set()
        """Half-closed streams, which end after their last answer."""
        self._asking: list[int] = []
        """LeaseLeases calls that wait for the next listing."""
        self._listing = False
        self._answer = rpc.LeaseKeepAliveResponse()
        """A reused response message. Refilling it costs half as much as creating one."""

    def grant(self, call: Rpc) -> None:
        """Grant a lease with the requested id, or a random positive one."""
        request = call.request
        if request.ID == 0:
            request.ID = self._rng.getrandbits(63) or 1
            while LeaseId(request.ID) in self._lessor:
                request.ID = self._rng.getrandbits(63) or 1
        self._proposals.add(LEASE_GRANT, call.message, request, call.id, prefix=call.user)

    def revoke(self, call: Rpc) -> None:
        """Delete the lease and every key attached to it, in one revision."""
        self._proposals.add(LEASE_REVOKE, call.message, call.request, call.id, prefix=call.user)

    def opened(self, call: int, meta: Meta) -> None:
        """Do nothing: a keep-alive stream has no state until its first renewal."""

    def half_closed(self, call: int) -> bool:
        """End a half-closed stream once all its renewals are answered."""
        if call in self._renewing:
            self._ended.add(call)
        else:
            self._out.finish(call)
        return False

    def closed(self, call: int) -> None:
        self._renewing.pop(call, None)
        self._ended.discard(call)

    def keep_alive(self, call: Rpc) -> None:
        """Renew a lease. An unknown or expired lease gets TTL 0 rather than an error."""
        self._renewing[call.id] = self._renewing.get(call.id, 0) + 1
        self._leases.renew(LeaseId(call.request.ID), self, call.id)

    def renewed(self, call: int, lease: LeaseId, ttl_s: int) -> None:
        """See `renewals.Asker`."""
        left = self._renewing.get(call)
        if left is None:  # the stream has ended in the meantime
            return
        answer = self._answer
        answer.ID, answer.TTL = lease, ttl_s
        header = self._headers.at(self._store.revision)
        self._out.messages.append((call, header + answer.SerializeToString()))
        if left > 1:
            self._renewing[call] = left - 1
            return
        del self._renewing[call]
        if call in self._ended:
            self._ended.discard(call)
            self._out.finish(call)

    def failed(self, call: int, error: BaseException) -> None:
        """See `renewals.Asker`."""
        self.closed(call)
        self._out.error(call, error)

    def time_to_live(self, call: Rpc) -> None:
        """Answer with the remaining and granted TTL. An unknown lease has TTL -1."""
        self._leases.time_to_live(call.request, lambda result: self._answer_ttl(call.id, result))

    def _answer_ttl(self, call: int, result: Any) -> None:
        if isinstance(result, BaseException):
            self._out.error(call, result)
            return
        header = self._headers.at(self._store.revision)
        self._out.answers.append((call, header + result.SerializeToString()))

    def leases(self, call: Rpc) -> None:
        """List all leases in order of expiry."""
        self._asking.append(call.id)
        if not self._listing:
            self._list()

    def _list(self) -> None:
        """Answer the waiting LeaseLeases calls. A worker sorts long lists."""
        calls, self._asking = self._asking, []
        leases, header = self._lessor.all(), self._headers.at(self._store.revision)
        if len(leases) <= INLINE_LEASES_MAX:
            self._listed(calls, lease_list(leases, header))
            return
        self._listing = True
        self._jobs.start(
            lambda: lease_list(leases, header), lambda result: self._listed(calls, result)
        )

    def _listed(self, calls: list[int], result: object) -> None:
        self._listing = False
        for call in calls:
            self._out.answer(call, result)
        if self._asking:
            self._list()
