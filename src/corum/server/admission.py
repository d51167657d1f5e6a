"""Checks client requests of every protocol: gRPC, JSON gateway, websockets and v2.

    admit       may this member serve the method now? Runs before the request is decoded.
    client      who calls, and from where?
    authorize   may the caller do this? Runs before the service gets the request.

`policies` states what each method requires.
"""

from __future__ import annotations

from typing import Any, Final

from google.protobuf.message import DecodeError

from corum import errors
from corum.common.values import value
from corum.membership.members import Members
from corum.pb import rpc
from corum.server.auth.authenticator import Auth, EarlyToken
from corum.server.auth.logins import address_of
from corum.server.core.callers import HAS_LEADER, PEER, Again, Meta, Postponed
from corum.server.core.proposals import APPLY_GAP_MAX
from corum.server.core.space import Alarms, Space
from corum.server.core.state import NodeState
from corum.server.policies import Policy
from corum.server.readiness import NotReady, Readiness

LIGHT_BYTES: Final = 4_096
"""Messages below this size are cheap to decode, whatever they contain."""


@value
class Client:
    """The origin of a request. `user` is empty without valid credentials."""

    user: str
    address: str


class Admission:
    """Checks requests. Raises EtcdError to refuse a call, or Postponed to delay it (see `wait`)."""

    def __init__(
        self,
        state: NodeState,
        members: Members,
        readiness: Readiness,
        auth: Auth,
        alarms: Alarms,
        space: Space,
    ) -> None:
        self._members = members
        self._readiness = readiness
        self._auth = auth
        self._serves_all = False
        self._state = state
        self._alarms = alarms
        self._space = space
        self._writable = False
        self._free_bytes = 0
        """Bytes left of the quota at the beginning of this turn."""

    def begin_turn(self) -> None:
        """Compute the conditions that apply to all calls of this turn."""
        state = self._state
        self._writable = not (
            state.stopping or state.log_full or state.backend_full or self._alarms.corrupt
        ) and (state.committed - state.applied_index <= APPLY_GAP_MAX)
        self._serves_all = state.published and not (
            state.stopping or not state.leader or self._members.is_learner
        )
        self._free_bytes = self._space.free_bytes()

    def admit(self, policy: Policy, message: bytes, meta: Meta) -> None:
        """Check that this member can serve a request or a new stream.

        For a stream, `message` is empty.
        """
        if not self._serves_all:
            self._check_member(policy, message, meta)
        self.admit_message(policy, message, meta)

    def admit_message(self, policy: Policy, message: bytes, meta: Meta) -> None:
        """Require a valid user for a message that would be expensive to decode."""
        if len(message) > LIGHT_BYTES and not policy.is_cheap:
            self.check_user(policy, meta)

    def _check_member(self, policy: Policy, message: bytes, meta: Meta) -> None:
        if self._members.is_learner and not _learner_serves(policy, message):
            raise errors.NOT_SUPPORTED_FOR_LEARNER()
        self.check_open(meta)
        if not self._readiness.is_ready(policy.is_local):
            if policy.writes and (self._state.log_full or self._state.backend_full):
                raise errors.NO_SPACE()
            raise NotReady(policy.is_local)

    def check_user(self, policy: Policy, meta: Meta) -> None:
        """Refuse unauthenticated clients before a long request is decoded for them."""
        if not policy.is_public:
            self._auth.authorizer.any_user(meta)

    def user(self, meta: Meta) -> str:
        """Return the caller's name, or "" without credentials. Raises for a bad token."""
        return self._auth.identify(meta).user

    def client(self, meta: Meta) -> Client:
        """Describe the caller for records and accounting. Never raises."""
        try:
            user = self.user(meta)
        except errors.EtcdError:
            user = ""
        return Client(user, address_of(meta[PEER]))

    def authorize(self, policy: Policy, request: Any, meta: Meta) -> bytes:
        """Check a decoded request, and return the caller's fields for its log entry."""
        if policy.writes:
            self.check_writable(meta, despite_corruption=policy.despite_corruption)
        return policy.permission(self._auth.authorizer, meta, request)

    def wait(self, reason: Postponed, again: Again, size_bytes: int = 0) -> None:
        """Call `again` once a postponed request can be decided or has timed out."""
        if isinstance(reason, NotReady):
            self._readiness.wait(reason.is_local, size_bytes, again)
        else:
            assert isinstance(reason, EarlyToken)
            self._auth.wait(reason, again)

    def check_open(self, meta: Meta | None) -> None:
        """Raise STOPPED during shutdown, or NO_LEADER if the client requires a leader and none is
        known."""
        if self._state.stopping:
            raise errors.STOPPED()
        if meta is not None and meta[HAS_LEADER] == "true" and not self._state.leader:
            raise errors.NO_LEADER()

    def check_writable(self, meta: Meta | None, *, despite_corruption: bool = False) -> None:
        """Check that this member can propose a request.

        Raises CORRUPT, NO_SPACE, TOO_MANY_REQUESTS and the errors of `check_open`.
        """
        self.check_open(meta)
        state = self._state
        if self._alarms.corrupt and not despite_corruption:
            raise errors.CORRUPT()
        if state.log_full or state.backend_full:
            raise errors.NO_SPACE()
        if state.committed - state.applied_index > APPLY_GAP_MAX:
            raise errors.TOO_MANY_REQUESTS()

    def check_growth(self, meta: Meta, cost_bytes: int) -> None:
        """Check that the member is writable and that `cost_bytes` fit in the quota.

        The values cached by `begin_turn` make this cheap in the common case.
        """
        if not self._writable or meta[HAS_LEADER] is not None:
            self.check_writable(meta)
        if cost_bytes > self._free_bytes:
            self._space.admit(cost_bytes)


def _learner_serves(policy: Policy, message: bytes) -> bool:
    if policy.method != "/etcdserverpb.KV/Range":
        return policy.learner_serves
    try:
        return bool(rpc.RangeRequest.FromString(message).serializable)
    except DecodeError:
        return True  # the service refuses the request
