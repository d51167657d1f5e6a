"""Renews, expires and checkpoints leases on this member (rpc §6).

Only the leader (the primary) tracks deadlines. Every 500 ms it proposes to revoke expired leases
(at most 1,000 a second) and, when the feature is on, checkpoints of remaining TTLs.

A leader's view can be stale: it may have been paused and deposed, or apply later than its
followers. So it answers only after a read index confirms that it leads and has applied all
committed entries (etcd: `ensureLeadership`). Its lease proposals are never forwarded to a new
leader.

An expired lease exists until its revocation is applied, and a new leader may still extend it.
Renewals in that window wait for the outcome, as in etcd.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from corum import errors
from corum.common.values import NS_PER_MS, LeaseId
from corum.lease import Lessor
from corum.pb import rpc
from corum.server.cluster.leader_queries import Asker, LeaderQueries
from corum.server.reads.linearizable import Reads
from corum.server.state import NodeState
from corum.server.writes.operations import LEASE_CHECKPOINT, LEASE_REVOKE
from corum.server.writes.proposals import Proposals

CHECK_NS: Final = 500 * NS_PER_MS
REVOKES_PER_CHECK: Final = 500
CHECKPOINTS_PER_CHECK: Final = 1_000


ENDING_MAX: Final = 10_000
"""Limit on renewals that wait for an expired lease to be revoked."""
ENDING_NS: Final = 7_000 * NS_PER_MS


Renewal = tuple[LeaseId, Asker, int]
"""The arguments of one `Leases.renew` call."""


class Leases:
    """Drives the `Lessor`: renewals, expiry, checkpoints."""

    def __init__(
        self,
        state: NodeState,
        lessor: Lessor,
        reads: Reads,
        proposals: Proposals,
        leader: LeaderQueries,
        extend_ns: int,
        *,
        checkpoints: bool,
    ) -> None:
        """`extend_ns`: the time that a new leader adds to every lease's remaining TTL."""
        self._state = state
        self.lessor = lessor
        self._reads = reads
        self._proposals = proposals
        self._leader = leader
        self._extend_ns = extend_ns
        self._checkpoints = checkpoints
        self._next_check_ns = 0
        self.primary = False
        """Whether this member is the leader, and therefore tracks lease deadlines."""
        self.expired_total = 0
        self.renewed_total = 0
        self._renewals: list[Renewal] = []
        """The renewals of this turn. One read index confirms all of them."""
        self._renewals_ns = 0
        self._unconfirmed: dict[int, list[Renewal]] = {}
        """Batches of renewals that wait for a read index, keyed by `id(batch)`."""
        self._ending: list[tuple[int, Renewal]] = []
        """Renewals of expired leases that are not revoked yet, each with its deadline."""

    def leader_changed(self) -> None:
        """Restart all lease deadlines on becoming leader, and drop them on stepping down."""
        if self._state.is_leader and not self.primary:
            self.primary = True
            self.lessor.promote(self._state.now_ns, self._extend_ns)
        elif self.primary and not self._state.is_leader:
            self.primary = False
            self.lessor.demote()
            # Forward to the next leader now: no read index completes while this member's log hangs.
            for renewals in list(self._unconfirmed.values()):
                self._renew_all(renewals)

    def renew(self, lease: LeaseId, asker: Asker, call: int) -> None:
        """Renew a lease on the primary, and report the result to `asker`.

        Raises TOO_MANY_REQUESTS.
        """
        if not self.primary:
            self._leader.renew(lease, asker, call, lambda: self._renew_anew((lease, asker, call)))
            return
        if not self._renewals or self._renewals_ns != self._state.now_ns:
            renewals: list[Renewal] = []
            self._reads.confirm(
                lambda: self._renew_all(renewals),
                lambda error: _fail_all(self._take(renewals), error),
            )
            self._unconfirmed[id(renewals)] = renewals
            self._renewals, self._renewals_ns = renewals, self._state.now_ns
        self._renewals.append((lease, asker, call))

    def _take(self, batch: list[Renewal]) -> list[Renewal]:
        """Remove and return a batch of renewals. The result is empty if it was already handled."""
        return self._unconfirmed.pop(id(batch), [])

    def _renew_all(self, batch: list[Renewal]) -> None:
        renewals = self._take(batch)
        self._renewals = []
        if not self.primary:  # this member is no longer the primary: the leader decides
            for renewal in renewals:
                self._renew_anew(renewal)
            return
        lessor, now_ns = self.lessor, self._state.now_ns
        for renewal in renewals:
            lease, asker, call = renewal
            try:
                ttl_s = lessor.renew(lease, now_ns)
            except errors.EtcdError:
                if lease not in lessor:
                    asker.renewed(call, lease, 0)
                elif len(self._ending) < ENDING_MAX:
                    self._ending.append((now_ns + ENDING_NS, renewal))
                else:
                    asker.failed(call, errors.TOO_MANY_REQUESTS())
            else:
                self.renewed_total += 1
                asker.renewed(call, lease, ttl_s)

    def _extend_unconfirmed(self, now_ns: int) -> None:
        """Extend leases whose renewals still wait for a read index, without answering the clients.

        Otherwise they could expire while this member's disk is slow.
        """
        lessor = self.lessor
        for renewals in self._unconfirmed.values():
            for lease, _, _ in renewals:
                if lease in lessor and not lessor.is_due(lease, now_ns):
                    lessor.renew(lease, now_ns)

    def _renew_anew(self, renewal: Renewal) -> None:
        lease, asker, call = renewal
        try:
            self.renew(lease, asker, call)
        except errors.EtcdError as error:
            asker.failed(call, error)

    def _ask_again(self, now_ns: int) -> None:
        """Answer, retry or time out the renewals that wait for a pending revocation."""
        ending, self._ending = self._ending, []
        for deadline_ns, renewal in ending:
            lease, asker, call = renewal
            if lease not in self.lessor:
                asker.renewed(call, lease, 0)
            elif not self.primary or not self.lessor.is_due(lease, now_ns):
                self._renew_anew(renewal)
            elif now_ns >= deadline_ns:
                asker.failed(call, errors.TIMEOUT())
            else:
                self._ending.append((deadline_ns, renewal))

    def time_to_live(self, request: Any, done: Callable[[Any], None]) -> None:
        """Call `done` with a LeaseTimeToLiveResponse (without header) or an error.

        Raises TOO_MANY_REQUESTS.
        """
        if self.primary:
            self._reads.confirm(lambda: self._tell(request, done), done)
        else:
            self._leader.time_to_live(request, done, lambda: self._time_to_live_anew(request, done))

    def _time_to_live_anew(self, request: Any, done: Callable[[Any], None]) -> None:
        try:
            self.time_to_live(request, done)
        except errors.EtcdError as error:
            done(error)

    def _tell(self, request: Any, done: Callable[[Any], None]) -> None:
        if not self.primary:
            self._time_to_live_anew(request, done)
            return
        lease = LeaseId(request.ID)
        response = rpc.LeaseTimeToLiveResponse(ID=lease)
        if lease in self.lessor:
            response.TTL = self.lessor.remaining(lease, self._state.now_ns)
            response.grantedTTL = self.lessor.ttl(lease)
            if request.keys:
                response.keys.extend(self.lessor.keys(lease))
        else:
            response.TTL = -1
        done(response)

    def tick(self, now_ns: int) -> None:
        """Propose due revocations and checkpoints; does nothing between two checks or on a
        follower."""
        if self._ending:
            self._ask_again(now_ns)
        if not self.primary or now_ns < self._next_check_ns:
            return
        self._next_check_ns = now_ns + CHECK_NS
        self._extend_unconfirmed(now_ns)
        for lease in self.lessor.expired(now_ns, REVOKES_PER_CHECK):
            self.expired_total += 1
            revoke = rpc.LeaseRevokeRequest(ID=lease)
            self._proposals.add_as_leader(LEASE_REVOKE, revoke.SerializeToString(), revoke)
        if self._checkpoints:
            due = self.lessor.checkpoints_due(now_ns, CHECKPOINTS_PER_CHECK)
            if due:
                request = rpc.LeaseCheckpointRequest()
                for lease, remaining_s in due:
                    request.checkpoints.add(ID=lease, remaining_TTL=remaining_s)
                data = request.SerializeToString()
                self._proposals.add_as_leader(LEASE_CHECKPOINT, data, request)


def _fail_all(renewals: list[Renewal], error: BaseException) -> None:
    for _, asker, call in renewals:
        asker.failed(call, error)
