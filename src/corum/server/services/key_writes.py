"""Admits, authorizes and queues clients' key writes."""

from __future__ import annotations

from typing import Any

from corum import errors
from corum.mvcc.requests import Plan
from corum.server.admission import Admission
from corum.server.auth.authenticator import Auth
from corum.server.core.callers import Meta
from corum.server.core.operations import DELETE_RANGE, PUT, TXN
from corum.server.core.proposals import Proposals
from corum.server.core.space import PUT_COST, Alarms, Space


class KeyWrites:
    """Proposes validated key writes. `message` goes into the log entry unchanged.

    All methods raise what `Admission`, the authorizer and `Proposals.add` raise.
    """

    def __init__(
        self,
        admission: Admission,
        space: Space,
        alarms: Alarms,
        auth: Auth,
        proposals: Proposals,
    ) -> None:
        self._admission = admission
        self._space = space
        self._alarms = alarms
        self._auth = auth
        self._proposals = proposals

    def put(
        self,
        call: int,
        message: bytes,
        meta: Meta,
        request: Any,
        key: bytes,
        value: bytes,
        plain: bool,
    ) -> None:
        """Propose a put. `plain` means that the request has only a key and a value."""
        self._admission.check_growth(meta, PUT_COST + len(key) + len(value))
        authorizer, user = self._auth.authorizer, b""
        if authorizer.enabled:
            self._check_before_permissions(PUT, message, meta, grows=True)
            user = authorizer.put(meta, request)
        self._proposals.add(PUT, message, (key, value) if plain else request, call, None, user)

    def delete_range(self, call: int, message: bytes, meta: Meta, request: Any) -> None:
        self._admission.check_writable(meta)
        self._check_before_permissions(DELETE_RANGE, message, meta)
        user = self._auth.authorizer.delete(meta, request)
        self._proposals.add(DELETE_RANGE, message, request, call, None, user)

    def txn(self, call: int, message: bytes, meta: Meta, plan: Plan, cost_bytes: int) -> None:
        """Propose a transaction that writes."""
        self._admission.check_writable(meta)
        if cost_bytes:
            self._space.admit(cost_bytes)
        self._check_before_permissions(TXN, message, meta, grows=cost_bytes > 0)
        user = self._auth.authorizer.txn(meta, plan)
        self._proposals.add(TXN, message, plan, call, None, user)

    def _check_before_permissions(
        self, operation: int, message: bytes, meta: Meta, *, grows: bool = False
    ) -> None:
        """Raise the errors that etcd reports ahead of a permission error.

        These are an invalid token, an oversized request and, if the request `grows` the store, the
        NOSPACE alarm.
        """
        is_large = self._proposals.is_large(message)
        is_full = grows and self._alarms.no_space
        if is_large or is_full:
            self._auth.authorizer.caller(meta)
            if is_large:
                self._proposals.check_entry(operation, message)
            if is_full:
                raise errors.NO_SPACE()
