"""Admission's decisions as tables: the member's state, the method, and the error."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any
from unittest.mock import Mock

import pytest

from corum import errors
from corum.pb import rpc
from corum.pb.codec.requests import Delete, Plan, Put
from corum.server.admission import DISK_FULL, LIGHT_BYTES, NEVER_SENT, Admission, Client
from corum.server.auth.authenticator import EarlyToken
from corum.server.cluster.read_replica import REPLICA_BEHIND
from corum.server.core.callers import UnconfirmedDenial, http_meta
from corum.server.core.proposals import APPLY_GAP_MAX
from corum.server.core.space import GRANT_COST, PUT_COST
from corum.server.policies import POLICIES, Policy
from corum.server.readiness import NotReady
from support.stage import ME, Stage, taken

pytestmark = pytest.mark.interpreted
GRPC, HTTP = (None, None, None, None, 1, None, None), http_meta("", None)
NEEDS_LEADER = (None, None, "true", None, 1, None, None)
SERIALIZABLE = rpc.RangeRequest(key=b"k", serializable=True).SerializeToString()
PUT, DELETE, PLAN = (
    Put(b"k", b"vv", 0, False, False, False),
    Delete(b"k", b"", False),
    Plan([], [], []),
)
DENIED = errors.AUTH_PERMISSION_DENIED


def policy(name: str) -> Policy:
    listed = next(one for path, one in POLICIES.items() if path.endswith(f"/{name}"))
    return Policy(listed.method, listed.permission, writes=listed.writes)


class Admitting(Stage):
    """`parts` stands for the auth, the authorizer, the alarms, the space and the proposals."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self.parts = parts = Mock(corrupt=False, no_space=False, early=[])
        parts.authorizer = parts
        parts.is_large.return_value, parts.free_bytes.return_value = False, 1 << 30
        self.part = Admission(self, parts, parts, parts, parts)

    def write(self, kind: str, meta: Any = GRPC) -> Any:
        part = self.part
        return {
            "put": lambda: part.authorize_put(b"", meta, PUT),
            "delete": lambda: part.authorize_delete(b"", meta, DELETE),
            "txn": lambda: part.authorize_txn(b"", meta, PLAN, 1),
            "step": lambda: part.authorize_step(meta, PLAN, 1),
            "any_user": lambda: part.authorize(policy("LeaseGrant"), None, meta),
        }[kind]()


def outcome(check: Callable[..., object], *arguments: Any) -> str:
    """Return the text of the refusal, marked if the call only waits, or "" if it passes."""
    try:
        check(*arguments)
    except errors.EtcdError as error:
        return {UnconfirmedDenial: "maybe ", NotReady: "wait "}.get(type(error), "") + error.text
    return ""


@pytest.mark.parametrize(
    ("method", "message", "refusal"),
    [
        ("Range", b"", REPLICA_BEHIND),
        ("Range", SERIALIZABLE, ""),
        ("Range", b"\xff", ""),
        ("RangeStream", b"", REPLICA_BEHIND),
        ("RangeStream", SERIALIZABLE, ""),
        ("Put", SERIALIZABLE, NEVER_SENT),
        ("Txn", b"", ""),
        ("Snapshot", b"", ""),
        ("MemberList", b"", ""),
        ("Check", b"", REPLICA_BEHIND),
        ("LeaseKeepAlive", b"", ""),
    ],
)
def test_a_lagging_replica_sends_grpc_clients_elsewhere_for_what_needs_the_log(
    method: str, message: bytes, refusal: str
) -> None:
    stage = Admitting(learners=[ME], is_replica=True)
    assert outcome(stage.part.admit, policy(method), message, GRPC) == ""
    stage.set(is_behind=True)
    assert outcome(stage.part.admit, policy(method), message, GRPC) == refusal
    assert outcome(stage.part.admit, policy(method), message, HTTP) == ""


def test_a_member_with_a_full_disk_says_so_also_within_the_turn_in_which_it_fills() -> None:
    stage = Admitting()
    stage.part.admit(policy("Range"), b"", GRPC)
    stage.set(is_silent=True, leader=0)
    for method in ("Range", "LeaseKeepAlive"):
        assert outcome(stage.part.admit, policy(method), b"", GRPC) == DISK_FULL
    assert outcome(stage.write, "txn") == NEVER_SENT
    assert outcome(stage.write, "txn", HTTP) == DISK_FULL


@pytest.mark.parametrize(
    ("learners", "facts", "method", "refusal"),
    [
        ([ME], {}, "Range", errors.NOT_SUPPORTED_FOR_LEARNER.text),
        ([ME], {}, "Status", ""),
        ([], {"stopping": True}, "Status", errors.STOPPED.text),
        ([], {"leader": 0}, "Range", errors.NO_LEADER.text),
        ([], {"published": False}, "Put", f"wait {errors.TIMEOUT.text}"),
        ([], {"published": False, "log_full": True}, "Range", f"wait {errors.TIMEOUT.text}"),
        ([], {"published": False, "log_full": True}, "Put", errors.NO_SPACE.text),
    ],
)
def test_a_member_that_is_not_in_service(
    learners: list, facts: dict, method: str, refusal: str
) -> None:
    stage = Admitting(learners=learners).set(**facts)
    assert outcome(stage.part.admit, policy(method), b"", NEEDS_LEADER) == refusal


@pytest.mark.parametrize(
    ("method", "excess", "needs_user"),
    [("Txn", 0, 0), ("Txn", 1, 1), ("Put", 1, 0), ("Authenticate", 1, 0)],
)
def test_only_users_may_send_long_messages_that_are_dear_to_decode(
    method: str, excess: int, needs_user: int
) -> None:
    stage = Admitting()
    stage.part.admit(policy(method), bytes(LIGHT_BYTES + excess), GRPC)
    assert stage.parts.any_user.call_count == needs_user
    stage.part.check_user(policy(method), GRPC)
    assert stage.parts.any_user.called == (method != "Authenticate")


@pytest.mark.parametrize("kind", ["put", "delete", "txn", "step", "any_user"])
def test_every_kind_of_write_needs_a_member_that_can_propose(kind: str) -> None:
    for facts, refusal in [
        ({"apply_gap": APPLY_GAP_MAX}, ""),
        ({"apply_gap": APPLY_GAP_MAX + 1}, errors.TOO_MANY_REQUESTS.text),
        ({"stopping": True}, errors.STOPPED.text),
        ({"log_full": True}, errors.NO_SPACE.text),
        ({"backend_full": True}, errors.NO_SPACE.text),
    ]:
        assert outcome(Admitting().set(**facts).write, kind) == refusal
    stage = Admitting().set(leader=0)
    assert outcome(stage.write, kind, NEEDS_LEADER) == errors.NO_LEADER.text * (kind != "step")
    stage = Admitting()
    stage.parts.corrupt = True
    assert outcome(stage.write, kind) == f"maybe {errors.CORRUPT.text}"
    assert outcome(stage.part.authorize, policy("MemberRemove"), None, GRPC) == ""


@pytest.mark.parametrize("kind", ["put", "delete", "txn", "any_user"])
def test_a_denied_write_is_final_only_at_the_sole_voter(kind: str) -> None:
    stage = Admitting()
    assert stage.write(kind) == getattr(stage.parts, kind).return_value
    getattr(stage.parts, kind).side_effect = DENIED()
    assert outcome(stage.write, kind) == f"maybe {DENIED.text}"
    assert outcome(stage.set(votes_alone=True).write, kind) == DENIED.text


@pytest.mark.parametrize(
    ("method", "mark"), [("LeaseKeepAlive", "maybe "), ("LeaseTimeToLive", "")]
)
def test_a_denied_renewal_is_checked_again_but_a_denied_query_is_not(
    method: str, mark: str
) -> None:
    stage = Admitting()
    stage.parts.lease.side_effect = DENIED()
    assert outcome(stage.part.authorize, policy(method), Mock(), GRPC) == mark + DENIED.text


@pytest.mark.parametrize("kind", ["put", "delete", "txn"])
def test_a_bad_token_then_the_size_then_the_alarm_come_before_a_permission(kind: str) -> None:
    stage = Admitting().set(votes_alone=True)
    parts = stage.parts
    getattr(parts, kind).side_effect = DENIED()
    parts.no_space = True
    assert outcome(stage.write, kind) == (DENIED if kind == "delete" else errors.NO_SPACE).text
    assert outcome(stage.part.authorize_txn, b"", GRPC, PLAN, 0) != errors.NO_SPACE.text
    parts.check_entry.side_effect = errors.REQUEST_TOO_LARGE()
    assert outcome(stage.write, kind) != errors.REQUEST_TOO_LARGE.text
    parts.no_space, parts.is_large.return_value = False, True
    assert outcome(stage.write, kind) == errors.REQUEST_TOO_LARGE.text
    parts.caller.side_effect = errors.INVALID_AUTH_TOKEN()
    assert outcome(stage.write, kind) == errors.INVALID_AUTH_TOKEN.text


def test_each_write_brings_its_cost_to_the_quota() -> None:
    stage, cost = Admitting(), PUT_COST + 3
    for stage.parts.free_bytes.return_value in (cost, cost - 1):
        stage.step(stage.part)
        stage.write("put")
    for kind in ("delete", "txn", "step", "any_user"):
        stage.write(kind)
    assert taken(stage.parts.admit) == [(cost,), (1,), (1,), (GRANT_COST,)]


def test_reads_and_the_steps_of_locks_are_checked_by_their_kind() -> None:
    stage = Admitting()
    part, parts = stage.part, stage.parts
    marks = [part.authorize_step(GRPC, one, 0) for one in (PLAN, DELETE, rpc.LeaseGrantRequest())]
    assert marks == [parts.txn.return_value, parts.delete.return_value, parts.any_user.return_value]
    parts.read.side_effect = parts.txn.side_effect = DENIED()
    assert outcome(part.authorize_read, GRPC, b"k", b"") == DENIED.text
    assert outcome(part.authorize_read_txn, GRPC, PLAN) == DENIED.text
    parts.identify.side_effect = errors.INVALID_AUTH_TOKEN()
    assert part.client(GRPC) == Client("", "")


def test_a_postponed_call_waits_for_what_it_lacks_unless_its_client_should_leave() -> None:
    stage, results, early = Admitting().set(is_behind=True), [], EarlyToken(11)
    part, parts = stage.part, stage.parts
    stage.step(part)
    assert not part.task.is_ready
    part.wait(early, results.append, meta=GRPC)
    assert [error.text for error in results] == [REPLICA_BEHIND]
    part.wait(early, print)
    part.wait(UnconfirmedDenial(DENIED()), print, meta=HTTP)
    assert (taken(parts.wait), taken(parts.catch_up)) == ([(early, print)], [(print,)])
    assert part.task.is_ready
    parts.early = [early]
    stage.step(part)
    assert (parts.resume.call_count, part.task.is_ready) == (1, True)
    parts.early = []
    part.wait(NotReady(False), results.append)
    for published in (False, True):
        stage.set(published=published).step(part)
        assert (part.task.is_ready, results[1:]) == (not published, [None] * published)


def test_an_alarm_is_listed_by_any_user_and_a_ttl_needs_permissions_only_for_its_keys() -> None:
    authorizer = Mock()
    for method, request in [
        ("Alarm", rpc.AlarmRequest()),
        ("Alarm", rpc.AlarmRequest(action=rpc.AlarmRequest.DEACTIVATE)),
        ("LeaseLeases", None),
        ("LeaseTimeToLive", rpc.LeaseTimeToLiveRequest()),
        ("LeaseTimeToLive", rpc.LeaseTimeToLiveRequest(keys=True)),
    ]:
        policy(method).permission(authorizer, GRPC, request)
    checks = [name for name, _, _ in authorizer.mock_calls]
    assert checks == ["any_user", "admin", "all_leases", "any_user", "lease"]
    assert authorizer.lease.call_args.kwargs == {"write": False}


def test_a_lock_reports_a_bad_token_with_the_code_unknown_and_waits_for_an_early_one() -> None:
    failures = [errors.INVALID_AUTH_TOKEN(), EarlyToken(11)]
    authorizer = Mock(**{"caller.side_effect": failures})
    for code in (errors.UNKNOWN, errors.INVALID_AUTH_TOKEN.code):
        with pytest.raises(errors.EtcdError) as refused:
            policy("Lock").permission(authorizer, GRPC, None)
        assert (refused.value.code, refused.value.text) == (code, errors.INVALID_AUTH_TOKEN.text)


def test_the_quota_is_measured_once_a_turn_and_a_put_asks_nobody_while_all_is_well() -> None:
    stage = Admitting()
    stage.parts.enabled, stage.part.readiness = False, Mock(waiting=0)
    for turns in (1, 2):
        stage.part.admit(policy("Put"), b"", GRPC)
        assert stage.parts.free_bytes.call_count == turns
        assert (stage.write("put"), stage.parts.free_bytes.call_count) == (b"", turns)
        stage.step(stage.part)
    assert stage.part.readiness.mock_calls == []
    stage.set(published=False).step(stage.part)
    assert stage.part.readiness.resume.called, "the time of a stalled start counts from here"
