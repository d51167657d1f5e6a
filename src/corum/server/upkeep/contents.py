"""Loads members, keys, leases, alarms and users from the backend."""

from __future__ import annotations

from corum.backend import schema
from corum.backend.backend import Backend
from corum.common.values import LeaseId
from corum.lease import Lessor
from corum.membership.members import Members
from corum.mvcc.store import Store
from corum.pb import rpc
from corum.server.auth.authenticator import Auth
from corum.server.core.space import Alarms


class Contents:
    """Reads the backend at the start, and again when a leader's snapshot has replaced it."""

    def __init__(
        self,
        backend: Backend,
        members: Members,
        store: Store,
        lessor: Lessor,
        alarms: Alarms,
        auth: Auth,
    ) -> None:
        """`members` and `store` must already be loaded from `backend`."""
        self._backend = backend
        self._members = members
        self._store = store
        self._lessor = lessor
        self._alarms = alarms
        self._auth = auth
        self._read()

    def replaced(self) -> None:
        """Reload everything after the backend was replaced."""
        backend, members = self._backend, self._members
        self._store.open()
        members.by_id.clear()
        members.removed.clear()
        members.restore(
            backend.range(schema.MEMBERS),
            backend.range(schema.MEMBERS_REMOVED),
            backend.range(schema.CLUSTER),
        )
        self._read()

    def _read(self) -> None:
        backend = self._backend
        leased = {key: LeaseId(lease) for lease, key in self._store.leased_keys()}
        self._lessor.restore(backend.range(schema.LEASE), leased)
        alarms = [rpc.AlarmMember.FromString(key) for key, _ in backend.range(schema.ALARM)]
        self._alarms.restore([(one.memberID, one.alarm) for one in alarms])
        self._auth.restore(backend)
