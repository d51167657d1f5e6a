"""Weighted fair queueing of reads, with a memory budget for their answers.

The next read is the one that would finish first if all waiting clients were served at the same
rate. So a cheap read overtakes expensive ones, and no read starves. The same rule orders the reads
of one client, which may be a proxy for many.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from operator import attrgetter
from typing import Any, Final

from corum import errors
from corum.common.values import NS_PER_S
from corum.server.callers import PEER, Meta

FULL_QUEUES_MAX: Final = 32
"""Overall limit, as a multiple of the per-client limit.

Beyond it, clients with at least the average number of waiting reads are refused.
"""
ANSWERS_MIN: Final = 2
"""A client may always hold this many answers, so that it can issue a read while it consumes a range
stream."""
BLOCKED_NS_MAX: Final = 60 * NS_PER_S
"""How long a read may be blocked by its client's unread answers, which may be abandoned."""

_DUE: Final = attrgetter("due")


class Ticket:
    """One read, from its arrival until its answer is sent."""

    def __init__(self, kind: int, call: int, request: Any, meta: Meta) -> None:
        self.kind = kind
        self.call = call
        self.request = request
        self.meta = meta
        self.client: object = meta[PEER]  # one object per connection
        self.queue: FairQueue | None = None
        self.cost_bytes = 0
        self.held_bytes = 0
        self.due = 0.0
        self.is_waiting = False
        self.is_running = False
        self.has_ended = False


class _Account:
    """The queue state of a client with waiting or running reads."""

    def __init__(self) -> None:
        self.waiting: list[Ticket] = []  # sorted by `due`
        self.clock = 0.0
        self.since = 0.0  # the queue's clock when the client began to wait for its next turn
        self.due = 0.0
        self.answers = 0
        self.held_bytes = 0
        self.is_running = False
        self.blocked_since_ns: int | None = None  # reset when the client finishes an answer


class FairQueue:
    """Orders reads. A ticket passes `add`, `take`, `hold` and `remove`; only `remove` is
    required."""

    def __init__(self, budget_bytes: int, client_waiting_max: int) -> None:
        self._budget_bytes = budget_bytes
        self._share_bytes = budget_bytes // 3
        self._client_waiting_max = client_waiting_max
        self._accounts: dict[object, _Account] = {}
        self._order: list[_Account] = []  # accounts with waiting tickets, sorted by `due`
        self._clock = 0.0  # virtual time, in bytes served per waiting client
        self._charged_bytes = 0  # `held_bytes`, counting at most one share per client
        self.held_bytes = 0
        self.waiting = 0
        self.refused_total = 0
        self.lacks_memory = False
        """Whether the last `peek` skipped a read because the memory budget was used up."""

    def is_open(self, client: object) -> bool:
        """Whether a read of this client may skip the queue."""
        if self.lacks_memory or self._charged_bytes >= self._budget_bytes:
            return False
        account = self._accounts.get(client)
        return account is None or (not account.waiting and self._may_start(account))

    def add(self, ticket: Ticket, cost_bytes: int) -> None:
        """Queue a read with its estimated cost. Raises TOO_MANY_REQUESTS."""
        account = self._account(ticket.client)
        limit = self._client_waiting_max
        if self.waiting >= FULL_QUEUES_MAX * limit:
            limit = self.waiting // len(self._order)
        if len(account.waiting) >= limit:
            self.refused_total += 1
            raise errors.TOO_MANY_REQUESTS()
        if account.waiting:
            _delete(self._order, account)
        else:
            account.since = self._clock
        ticket.queue, ticket.is_waiting = self, True
        ticket.cost_bytes, ticket.due = cost_bytes, account.clock + cost_bytes
        insort(account.waiting, ticket, key=_DUE)
        self.waiting += 1
        self._schedule(account)

    def peek(self) -> Ticket | None:
        """Return the next read that may start."""
        self.lacks_memory = False
        for account in self._order:
            if self._may_start(account):
                if self._fits(account, account.waiting[0].cost_bytes):
                    return account.waiting[0]
                self.lacks_memory = True
        return None

    def take(self) -> Ticket | None:
        """Like `peek`, and remove the read."""
        ticket = self.peek()
        if ticket is not None:
            account = self._accounts[ticket.client]
            self._clock += ticket.cost_bytes / len(self._order)
            account.clock += ticket.cost_bytes / len(account.waiting)
            account.since = self._clock
            self.remove(ticket)
        return ticket

    def hold(self, ticket: Ticket, size_bytes: int, *, is_running: bool = False) -> None:
        """Charge the ticket's answer to the memory budget.

        If `is_running` is true, the client's other reads must wait.
        """
        self.remove(ticket)
        account = self._account(ticket.client)
        ticket.queue, ticket.held_bytes, ticket.is_running = self, size_bytes, is_running
        account.is_running |= is_running
        account.answers += 1
        self._charge(account, size_bytes)

    def remove(self, ticket: Ticket) -> None:
        """Remove the ticket from the queue, and release any memory that it holds."""
        if ticket.queue is not self:
            return
        account = self._accounts[ticket.client]
        if ticket.is_waiting:
            _delete(self._order, account)
            _delete(account.waiting, ticket)
            self._schedule(account)
            self.waiting -= 1
            self.lacks_memory &= self.waiting > 0
        else:
            account.answers -= 1
            account.blocked_since_ns = None
            account.is_running &= not ticket.is_running
            self._charge(account, -ticket.held_bytes)
        ticket.queue, ticket.is_waiting, ticket.is_running = None, False, False
        if not account.waiting and not account.answers:
            del self._accounts[ticket.client]

    def overdue(self, now_ns: int) -> list[Ticket]:
        """Remove and return the reads that unread answers of their client have blocked too long.

        The caller must refuse them. Call it regularly.
        """
        late: list[Ticket] = []
        for account in self._order:
            if account.is_running or self._may_start(account):
                continue
            if account.blocked_since_ns is None:
                account.blocked_since_ns = now_ns
            elif now_ns - account.blocked_since_ns >= BLOCKED_NS_MAX:
                late += account.waiting
        for ticket in late:
            self.remove(ticket)
        self.refused_total += len(late)
        return late

    def _account(self, client: object) -> _Account:
        account = self._accounts.get(client)
        if account is None:
            account = self._accounts[client] = _Account()
        return account

    def _schedule(self, account: _Account) -> None:
        if account.waiting:
            account.due = account.since + account.waiting[0].cost_bytes
            insort(self._order, account, key=_DUE)

    def _may_start(self, account: _Account) -> bool:
        has_share = account.held_bytes < self._share_bytes or account.answers < ANSWERS_MIN
        return has_share and not account.is_running

    def _fits(self, account: _Account, cost_bytes: int) -> bool:
        """Whether a read fits in the memory budget.

        Large reads get memory in queue order, and leave an eighth of the budget to small ones.
        """
        if cost_bytes <= self._budget_bytes // 32:
            return self._charged_bytes < self._budget_bytes
        charged_bytes = self._charged_with(account, cost_bytes)
        return not self.lacks_memory and charged_bytes <= self._budget_bytes * 7 // 8

    def _charged_with(self, account: _Account, more_bytes: int) -> int:
        held, share = account.held_bytes, self._share_bytes
        return self._charged_bytes + min(held + more_bytes, share) - min(held, share)

    def _charge(self, account: _Account, size_bytes: int) -> None:
        self._charged_bytes = self._charged_with(account, size_bytes)
        account.held_bytes += size_bytes
        self.held_bytes += size_bytes


def _delete(items: list[Any], item: Ticket | _Account) -> None:
    del items[items.index(item, bisect_left(items, item.due, key=_DUE))]
