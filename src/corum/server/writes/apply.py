"""Applies committed entries to the state, deterministically and without raising.

Each entry produces response bytes or an EtcdError. Only the member whose client is waiting sends
that result. The replicated state never depends on a clock.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from corum import errors
from corum.backend import BackendCorrupt, schema
from corum.common.values import NS_PER_MS, LeaseId
from corum.lease import bucket_key
from corum.mvcc.revision import Change
from corum.mvcc.txn import apply_put, apply_txn, execute_delete
from corum.mvcc.write import Write, put_alone
from corum.pb import rpc
from corum.pb.codec.requests import Delete, Plan, Put, has_put, range_options
from corum.pb.codec.responses import (
    alarms_body,
    delete_body,
    grant_body,
    put_body,
    range_response,
    txn_body,
)
from corum.server.core import operations as op
from corum.server.core.context import NodeContext
from corum.server.core.key_waiters import KeyWaiter
from corum.server.core.stores import Stores
from corum.server.writes.durations import KeyOperations

MANY_MESSAGES: Final = 200
"""A notification pass that sends at least this many messages is followed by a pause."""
READER_NS: Final = 10_000
"""Time that a watching client needs for one message (measured with Go's client on a busy
machine)."""
NOTIFY_PAUSE_MAX_NS: Final = 20 * NS_PER_MS

Result = object
"""Response bytes or an EtcdError."""


class Applier:
    """Applies operations on v3 keys, leases and alarms."""

    def __init__(self, context: NodeContext, stores: Stores) -> None:
        self.store = stores.kv
        self.lessor = stores.lessor
        self.backend = context.backend
        self.watch = stores.watch
        self.headers = stores.headers
        self.alarms = stores.alarms
        self._clock = context.state
        self._out = context.out
        self._lease_ttls = context.ports.metrics.leases.ttl_total
        self.operations: dict[int, Callable[[Any], Result]] = {
            op.RANGE: self.range,
            op.PUT: self.put,
            op.DELETE_RANGE: self.delete_range,
            op.TXN: self.txn,
            op.COMPACTION: self.compaction,
            op.LEASE_GRANT: self.lease_grant,
            op.LEASE_REVOKE: self.lease_revoke,
            op.LEASE_CHECKPOINT: self.lease_checkpoint,
            op.ALARM: self.alarm,
            op.REFUSED_NAME: lambda request: errors.INVALID_AUTH_MGMT(),
            op.DOWNGRADE_VERSION_TEST: lambda request: b"",  # etcd's own tests write it
        }
        self.listeners = stores.listeners
        self.is_awaited = True
        """Whether the entry's caller waits at this member. If not, its answer may be left empty."""
        self._watched = False
        self._changes: list[Change] = []
        """Applied changes that watchers have not received yet."""
        self._reported = 0
        """The number of items in `_changes` that the listeners have received."""
        self._unreported: list[Change] = []
        """Changes that watchers got in the middle of a batch, and listeners get at its end."""
        self.notify_at_ns = 0
        """The earliest time of the next notification."""
        self.granted_total = 0
        self.revoked_total = 0
        self.counted = KeyOperations()

    # ---- keys

    def range(self, request: Any) -> Result:
        """Apply a range request. Old etcd versions sent reads through the log."""
        try:
            result = self.store.range(request.key, request.range_end, range_options(request))
        except (errors.EtcdError, BackendCorrupt) as error:
            return error
        return range_response(self.headers.at(self.store.revision), result)

    def put(self, put: Put) -> Result:
        """Put one key at a new revision."""
        if self.alarms.refuses_growth:
            return self.alarms.refusal()
        if put.key and not (put.lease or put.prev_kv or put.ignore_value or put.ignore_lease):
            revision = self._put_alone(put.key, put.value)
            return self.headers.at(revision) if self.is_awaited else b""
        write = self._begin()
        try:
            result = apply_put(write, put, self._lease_exists)
        except errors.EtcdError as error:
            return error
        self._finish(write)
        self.counted.request(put)
        if write.is_answer_lost:
            return _answer_lost()
        return self.headers.at(self.store.revision) + put_body(result)

    def _put_alone(self, key: bytes, value: bytes) -> int:
        """Apply a put without options and return its revision."""
        change, lease = put_alone(self.store.reads, self.store.buckets, key, value)
        self.counted.put(key, value)
        if lease:
            self.lessor.detach(key)
        if self._watched:
            self._changes.append(change)
        return change[0]

    def delete_range(self, deletion: Delete) -> Result:
        """Delete a key or a range; deleting nothing leaves the revision as it is."""
        if self.alarms.corrupt:
            return errors.CORRUPT()
        write = self._begin()
        result = execute_delete(write, deletion)
        self._finish(write)
        self.counted.request(deletion)
        if write.is_answer_lost:
            return _answer_lost()
        return self.headers.at(self.store.revision) + delete_body(result)

    def txn(self, plan: Plan) -> Result:
        """Apply a transaction at one revision. It is validated before anything is written."""
        if self.alarms.corrupt or (self.alarms.no_space and has_put(plan)):
            return self.alarms.refusal()
        write = self._begin()
        try:
            result = apply_txn(write, plan, self._lease_exists)
        except errors.EtcdError as error:
            return error
        self._finish(write)
        if write.is_answer_lost:
            return _answer_lost()
        self.counted.txn(plan, result)
        return self.headers.at(self.store.revision) + txn_body(result) if self.is_awaited else b""

    def _lease_exists(self, lease: int) -> bool:
        return LeaseId(lease) in self.lessor

    def _begin(self) -> Write:
        return self.store.begin(listed=self._watched)

    def _finish(self, write: Write) -> None:
        """Update leases and watchers after a transaction's writes."""
        self._changes += write.end()
        for done, (key, _, lease) in enumerate(write.lease_changes):
            if done and done % self.store.thresholds.chunk_keys == 0:
                self.store.between()
            if lease:
                self.lessor.attach(LeaseId(lease), key)
            else:
                self.lessor.detach(key)

    def begin_batch(self) -> None:
        """Prepare for a batch of entries.

        Listeners may be added during it, but watchers may not.
        """
        self._watched = self.listeners.waiting or not self.watch.idle

    def listen(
        self, key: bytes, after: int, on_change: Callable[[Change], None], *, whole: bool = True
    ) -> KeyWaiter:
        """Like `Listeners.listen`, including the changes of the current batch."""
        self._watched = True
        return self.listeners.listen(key, after, on_change, whole=whole)

    def end_batch(self) -> None:
        """Report the changes of the batch to watchers and listeners."""
        if not self._changes and not self._unreported:
            return
        fresh, self._unreported = self._unreported + self._changes[self._reported :], []
        self._reported = len(self._changes)
        if self.watchers_due:
            self.notify_watchers()
        if self.listeners.waiting:
            chunk = self.store.thresholds.chunk_keys
            for first in range(0, len(fresh), chunk):
                if first:
                    self.store.between()
                self.listeners.notify(fresh[first : first + chunk])

    @property
    def has_unsent_changes(self) -> bool:
        """Whether changes wait for the notification at `notify_at_ns`."""
        return bool(self._changes)

    @property
    def watchers_due(self) -> bool:
        """Whether watchers must be notified now."""
        return bool(self._changes) and self._clock.now_ns >= self.notify_at_ns

    def notify_watchers(self) -> None:
        """Send all pending changes to watchers in one pass, which is cheaper than one each.

        After many messages, the next pass waits about as long as clients need to read them. Each
        then gets the accumulated changes in one message and can keep up. Call this before adding or
        removing a watcher.
        """
        if self._changes:
            self._unreported += self._changes[self._reported :]
            changes, self._changes, self._reported = self._changes, [], 0
            responses = self.watch.notify(self.store.revision, changes)
            self._out.messages += responses
            if len(responses) >= MANY_MESSAGES:
                self.notify_at_ns = self._clock.now_ns + min(
                    len(responses) * READER_NS, NOTIFY_PAUSE_MAX_NS
                )

    def compaction(self, request: Any) -> Result:
        """Refuse reads below the revision at once. The rows are deleted incrementally."""
        if self.alarms.corrupt:
            return errors.CORRUPT()
        self.notify_watchers()
        try:
            self.store.compact(request.revision, retains=self.watch.needs_history(request.revision))
        except errors.EtcdError as error:
            return error
        return self.headers.at(self.store.revision)

    # ---- leases

    def lease_grant(self, request: Any) -> Result:
        """Grant a lease with the id that the proposing member chose."""
        lease = LeaseId(request.ID)
        if self.alarms.refuses_growth:
            return self.alarms.refusal()
        try:
            ttl_s = self.lessor.grant(lease, request.TTL, self._clock.now_ns)
        except errors.EtcdError as error:
            return error
        self.granted_total += 1
        self._lease_ttls.observe(ttl_s)
        self.backend.put(schema.LEASE, *self.lessor.persist(lease))
        return self.headers.at(self.store.revision) + grant_body(lease, ttl_s)

    def lease_revoke(self, request: Any) -> Result:
        """Forget the lease, delete its keys in one revision, in key order."""
        if self.alarms.corrupt:
            return errors.CORRUPT()
        lease = LeaseId(request.ID)
        try:
            keys = self.lessor.revoke(lease)
        except errors.EtcdError as error:
            return error
        self.revoked_total += 1
        self.backend.delete(schema.LEASE, bucket_key(lease))
        if keys:
            write = self._begin()
            write.delete_keys(keys)
            self._finish(write)
            self.counted.revocation(len(keys))
        return self.headers.at(self.store.revision)

    def lease_checkpoint(self, request: Any) -> Result:
        """Store the remaining TTLs that the leader recorded."""
        for checkpoint in request.checkpoints:
            lease = LeaseId(checkpoint.ID)
            if lease in self.lessor:
                changed = self.lessor.checkpoint(
                    lease, checkpoint.remaining_TTL, self._clock.now_ns
                )
                if changed:
                    self.backend.put(schema.LEASE, *self.lessor.persist(lease))
        return self.headers.at(self.store.revision)

    # ---- alarms

    def alarm(self, request: Any) -> Result:
        """Raise or clear an alarm; the answer lists the ones affected."""
        member, kind = request.memberID, request.alarm
        if request.action == rpc.AlarmRequest.GET:
            found = self.alarms.get(0, kind)  # the alarms of all members, as in etcd
        elif request.action == rpc.AlarmRequest.ACTIVATE:
            found = self.alarms.activate(member, kind) if kind else []
            self.alarms.changed()
        elif request.action == rpc.AlarmRequest.DEACTIVATE:
            found = self.alarms.deactivate(member, kind)
            self.alarms.changed()
        else:
            found = []
        return self.headers.at(self.store.revision) + alarms_body(found)


def _answer_lost() -> errors.EtcdError:
    """Not Unavailable, after which a client might send the write again."""
    return errors.EtcdError(errors.DATA_LOSS, errors.ANSWER_DAMAGED_TEXT)
