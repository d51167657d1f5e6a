"""Logins, early tokens and changes of users, between the auth store and scripted queues."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from corum import errors
from corum.auth import (
    NOBODY,
    AuthStore,
    CheckPasswords,
    HashPassword,
    Permission,
    pack_hash,
    unpack_hash,
)
from corum.backend.memory_backend import MemoryBackend
from corum.lease import Lessor
from corum.pb import rpc
from corum.server.auth import authenticator
from corum.server.auth.authenticator import Auth, EarlyToken, NewerToken
from corum.server.auth.open_readers import Observer
from corum.server.core import operations as op
from corum.server.core.callers import http_meta
from support.stage import Stage, taken

pytestmark = pytest.mark.interpreted
HASH = HashPassword("pw", 4).run()
INVALID = errors.INVALID_AUTH_TOKEN


class Authenticating(Stage):
    """Has the users root and u. `parts` stands for the proposals, the reads and the watchers."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**{"bcrypt_cost": 4} | options)
        self.backend, self.parts, tokens = MemoryBackend(), Mock(streams=[]), self.config.tokens()
        self.users = AuthStore(self.backend, tokens)
        stores = SimpleNamespace(
            tokens=tokens, users=self.users, lessor=Lessor(1), watch=self.parts, header=bytes
        )
        self.auth = Auth(self, stores, self.parts, self.parts)
        for name in ("root", "u"):
            self.users.user_add(name, HASH)
        self.users.user_grant_role("root", "root")
        self.apply(op.AUTH_ENABLE)

    def apply(self, operation: int, request: Any = None) -> Any:
        return self.auth.operations[operation](request)

    def log_in(self, password: str = "pw") -> list[Any]:
        """Return the answers that the proposals of this login wait with."""
        self.auth.authenticate(7, rpc.AuthenticateRequest(name="u", password=password), "a")
        self.jobs.run()
        return [arguments[4] for arguments in taken(self.parts.add)]

    def refusal_of(self, token: str) -> Any:
        with pytest.raises(errors.EtcdError) as refused:
            self.auth.identify(http_meta(token, None))
        return refused.value


def test_a_login_is_repeated_if_the_users_changed_while_it_was_proposed() -> None:
    stage = Authenticating()
    (answer,) = stage.log_in()
    stage.users.role_add("r")
    answer(7, errors.TIMEOUT())
    assert (stage.failures(), stage.parts.add.called) == ([(7, errors.TIMEOUT.text)], False)
    answer(7, b"stale")
    stage.parts.add.call_args.args[4](7, b"token")
    assert stage.out.answers == [(7, b"token")]


@pytest.mark.parametrize("cause", ["password", "no tokens", "worker", "stop"])
def test_a_login_that_fails_proposes_nothing(cause: str, monkeypatch: Any) -> None:
    stage = Authenticating(issues_tokens=cause != "no tokens").set(stopping=cause == "stop")
    if cause == "worker":
        monkeypatch.setattr(CheckPasswords, "run", Mock(side_effect=MemoryError()))
    assert stage.log_in("wrong" if cause == "password" else "pw") == []
    error = errors.STOPPED if cause == "stop" else errors.AUTH_FAILED
    assert stage.failures() == [(7, error.text)]


@pytest.mark.parametrize(("given", "used"), [(3, 10), (4, 4), (31, 31), (32, 10)])
def test_a_new_password_is_hashed_in_a_worker_with_a_valid_cost(
    given: int, used: int, monkeypatch: Any
) -> None:
    stage, hashes, hashing = Authenticating(bcrypt_cost=given), [], Mock()
    hashing.return_value.run.side_effect = [HASH, MemoryError("no memory")]
    monkeypatch.setattr(authenticator, "HashPassword", hashing)
    for call in (7, 8):
        stage.auth.hash_password(call, "pw", hashes.append)
    with pytest.raises(errors.PASSWORD_TOO_LONG):
        stage.auth.hash_password(9, "x" * 73, hashes.append)
    stage.jobs.run()
    assert ([unpack_hash(one) for one in hashes], stage.failures()) == ([HASH], [(8, "no memory")])
    assert hashing.call_args.args == ("pw", used)


@pytest.mark.parametrize(
    ("facts", "index", "refusal"),
    [
        ({"committed": 12}, 10, INVALID),
        ({"committed": 12}, 12, EarlyToken),
        ({"committed": 12}, 13, NewerToken),
        ({"is_leader": False}, 9, INVALID),
        ({"is_leader": False}, 13, EarlyToken),
        ({"votes_alone": True}, 11, INVALID),
    ],
)
def test_an_unknown_token_waits_only_if_its_entry_may_come(
    facts: dict, index: int, refusal: type
) -> None:
    stage = Authenticating().set(**facts)
    assert type(stage.refusal_of(f"abc.{index}")) is refusal
    assert stage.auth.identify(None) == NOBODY


def test_a_token_is_known_as_bad_after_a_read_index_and_few_are_remembered(
    monkeypatch: Any,
) -> None:
    monkeypatch.setattr(authenticator, "REJECTED_MAX", 2)
    stage, results = Authenticating(), []
    confirm = stage.parts.confirm
    for token, remembered in (("a.99", "a"), ("b.99", "ab"), ("c.99", "c")):
        for failure in (OSError(), errors.TIMEOUT(), None):
            stage.auth.wait(stage.refusal_of(token), results.append)
            confirmed, failed = confirm.call_args.args
            failed(failure) if failure else confirmed()
        bad = [name for name in "abc" if type(stage.refusal_of(f"{name}.99")) is INVALID]
        assert "".join(bad) == remembered
    confirm.side_effect = errors.TOO_MANY_REQUESTS()
    stage.auth.catch_up(results.append)
    kinds = [one and type(one) for one in results]
    assert kinds == [INVALID, errors.TIMEOUT, None] * 3 + [errors.TOO_MANY_REQUESTS]


def test_calls_with_early_tokens_end_once_each_by_their_entry_their_time_or_the_limit(
    monkeypatch: Any,
) -> None:
    monkeypatch.setattr(authenticator, "EARLY_MAX", 2)
    stage, ended = Authenticating().set(now_ns=5), []
    for index in (11, 12, 13):
        stage.auth.wait(
            EarlyToken(index), lambda error, at=index: ended.append((at, error and type(error)))
        )
    stage.set(applied_index=11)
    stage.auth.resume()
    stage.tick(stage.auth, stage.config.timeout_ns + 4)
    assert ended == [(13, errors.TOO_MANY_REQUESTS), (11, None)]
    stage.tick(stage.auth, stage.config.timeout_ns + 5)
    assert (ended[2:], stage.auth.early) == ([(12, INVALID)], [])


def test_readers_end_with_their_permission_but_not_roots() -> None:
    stage, cancelled = Authenticating(), []
    readers, hub = stage.auth.readers, stage.parts
    stage.users.role_add("r")
    stage.users.role_grant_permission("r", Permission(0, b"k", b""))
    stage.users.user_grant_role("u", "r")
    readers.watch_users = {1: "root", 2: "u"}
    hub.streams, hub.watched = [1, 2, 3], lambda call: [(0, b"k", b"")]
    hub.cancel = lambda call, watch, reason: [(call, reason.partition("desc = ")[2])]
    readers.observers[4] = Observer("u", b"k", b"", cancelled.append)
    readers.check()
    assert (stage.out.messages, cancelled) == ([(3, INVALID.text)], [])
    hub.streams = [1, 2]
    stage.apply(op.AUTH_ROLE_DELETE, rpc.AuthRoleDeleteRequest(role="r"))
    denied = errors.AUTH_PERMISSION_DENIED
    assert (stage.out.messages[1:], [type(one) for one in cancelled]) == (
        [(2, denied.text)],
        [denied],
    )


def test_a_plain_password_of_etcd_3_4_gives_every_member_the_same_hash() -> None:
    members = [Authenticating(), Authenticating()]
    for stage in members:
        stage.apply(op.AUTH_USER_ADD, rpc.AuthUserAddRequest(name="v", password="secret"))
    one, other = (stage.users.password_check("v", "secret").password_hash for stage in members)
    assert one == other
    assert CheckPasswords("secret", (one,)).run()


def test_a_user_without_a_password_never_gets_one() -> None:
    stage = Authenticating()
    stage.apply(op.AUTH_USER_ADD, rpc.AuthUserAddRequest(name="v", options={"no_password": True}))
    change = rpc.AuthUserChangePasswordRequest(name="v", hashedPassword="not base64")
    assert stage.apply(op.AUTH_USER_CHANGE_PASSWORD, change) == b""
    assert not stage.users.has_password("v")


def test_a_simple_token_has_a_random_part_and_a_deleted_user_gets_none() -> None:
    stage = Authenticating()
    stage.auth.authenticate(7, rpc.AuthenticateRequest(name="u", password="pw"), "a")
    stage.jobs.run()
    request = stage.parts.add.call_args.args[2]
    assert len(request.simple_token) == 16
    stage.users.user_delete("u")
    assert isinstance(stage.apply(op.AUTHENTICATE, request), errors.EtcdError)


def test_a_hash_in_the_entry_takes_precedence_over_a_plain_password() -> None:
    stage = Authenticating()
    request = rpc.AuthUserAddRequest(name="v", password="other", hashedPassword=pack_hash(HASH))
    stage.apply(op.AUTH_USER_ADD, request)
    assert stage.users.password_check("v", "pw").password_hash == HASH


def test_without_authentication_no_reader_is_cancelled() -> None:
    stage, cancelled = Authenticating(), []
    stage.apply(op.AUTH_DISABLE)
    stage.auth.readers.observers[4] = Observer("", b"k", b"", cancelled.append)
    stage.auth.readers.check()
    assert cancelled == []
