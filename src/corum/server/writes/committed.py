"""Applies committed entries in order, and answers the callers that wait for them."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from corum.backend import BackendError
from corum.raft import Entry, EntryType
from corum.server.auth.authenticator import Auth
from corum.server.cluster.management import ClusterManagement
from corum.server.core.context import NodeContext
from corum.server.core.entries import decode
from corum.server.core.operations import V2_REQUEST
from corum.server.core.proposals import Proposals, Waiter
from corum.server.core.slowness import Slowness
from corum.server.core.space import PUT_COST, Space
from corum.server.v2.store import V2
from corum.server.writes.apply import Applier
from corum.server.writes.durations import ApplyDurations
from corum.server.writes.skipped_entries import SkippedEntries, failure_fields


class CommittedEntries:
    def __init__(
        self,
        context: NodeContext,
        applier: Applier,
        cluster: ClusterManagement,
        auth: Auth,
        v2: V2,
        space: Space,
        proposals: Proposals,
        slowness: Slowness,
    ) -> None:
        self.operations: dict[int, Callable[[Any], object]] = {
            **applier.operations,
            **cluster.info.operations,
            **auth.operations,
            V2_REQUEST: v2.apply,
        }
        """The apply function of each operation. It returns response bytes or an error."""
        self.state = context.state
        self.out = context.out
        self.logger = context.ports.logger
        self.clock_ns = context.ports.clock_ns
        self.applier = applier
        self.reconfiguration = cluster.reconfiguration
        self.auth = auth
        self.v2 = v2
        self.space = space
        self.proposals = proposals
        self.slowness = slowness
        self.durations = ApplyDurations(context.ports.metrics.server)
        self.skipped = SkippedEntries(
            context.backend, context.config.skip_entries, context.state.consistent_index
        )

    def apply(self, entries: list[Entry]) -> None:
        """Apply committed entries in order and answer their callers.

        An exception ends the member before any effect of this batch is on its disk.
        """
        entries = self.skipped.emptied(entries)
        operations = self.operations
        # A member that is catching up applies old entries faster than it compacts them. It must not
        # raise an alarm, which would stop writes in a cluster that has enough space.
        is_near_quota = self.space.free_bytes() < self.proposals.request_bytes_max + PUT_COST
        if is_near_quota and self.state.published:
            operations = self.space.guarded(operations)
        waiting, answers = self.proposals.waiting, self.out.answers
        consistent, durations = self.state.consistent_index, self.durations
        users = self.auth.store
        oldest: object = None
        start_ns = self.clock_ns()
        self.applier.begin_batch()
        entry = entries[0]
        try:
            for entry in entries:
                waiter: Any = entry.request
                if waiter is not None:  # proposed by this member: `waiter` has the decoded request
                    entry.request = None
                    operation, request = waiter.operation, waiter.request
                    waiter = waiting.pop(waiter.request_id, None)
                elif entry.type != EntryType.NORMAL:
                    self.reconfiguration.apply(entry)
                    continue
                elif not entry.data:
                    continue
                else:
                    request_id, operation, request = decode(entry)
                    waiter = waiting.pop(request_id, None)
                if entry.index <= consistent:
                    self.v2.replay(operation, request)
                    continue
                refusal = self.auth.refusal(entry, operation, request) if users.enabled else None
                self.applier.is_awaited = waiter is not None
                result = operations[operation](request) if refusal is None else refusal
                failed = type(result) is not bytes and isinstance(result, BaseException)
                durations.count(operation, failed=failed, answered=self.applier.is_awaited)
                if waiter is None:
                    continue
                if oldest is None:
                    oldest = waiter
                if waiter.answer is None and type(result) is bytes:
                    answers.append((waiter.call, result))
                else:
                    self._answer(waiter, result)
        except (OSError, BackendError):  # a disk error must not be blamed on the entry
            raise
        except Exception as error:
            self.logger("error", "failed to apply an entry", **failure_fields(entry, error))
            raise
        self.applier.end_batch()
        self._measure(len(entries), start_ns, oldest)
        self.state.applied(entries[-1].index, entries[-1].term)

    def _answer(self, waiter: Waiter, result: object) -> None:
        if waiter.answer is not None:
            waiter.answer(waiter.call, result)
        else:
            self.out.answer(waiter.call, result)

    def _measure(self, entries: int, start_ns: int, oldest: object) -> None:
        """Record a batch's duration. `oldest` is its first waiter, if it has any."""
        took_ns, waited_ns = self.clock_ns() - start_ns, 0
        if isinstance(oldest, Waiter):
            asked_ns = oldest.deadline_ns - self.proposals.timeout_ns
            waited_ns = start_ns - asked_ns if asked_ns else 0
        self.durations.batch(entries, took_ns, waited_ns)
        self.slowness.applied(entries, took_ns)
