"""Both servers agree on random request sequences (Hypothesis).

Keys, values, leases and revisions come from tiny sets, so that requests interact. A failing
sequence is shrunk, and both servers are reset whenever their states diverge.
"""

from collections.abc import Callable
from typing import Any

import pytest
from hypothesis import HealthCheck, given, note, settings
from hypothesis import strategies as st

from corum.pb import rpc
from support.any_request import drop_leases_of_keys_alone
from support.build import compare, delete, get, method_of, put, txn
from support.pair import Pair, masked
from support.rpc import Refused

pytestmark = [pytest.mark.compat, pytest.mark.process, pytest.mark.slow]

Resolve = Callable[[int], Any]  # a request once the revision the conversation began at is known

KEYS = st.sampled_from(["a", "b", "c", "d", "", "\0"])
ENDS = st.sampled_from(["", "", "", "b", "d", "z", "\0"])
VALUES = st.sampled_from(["", "1", "2"])
LEASES = st.sampled_from([0, 0, 0, 501, 502, 503])
BACK = st.sampled_from([None, None, None, -1, 0, 1, 2, 3, 100])  # revision, from the beginning on
LIMITS = st.sampled_from([0, 0, 1, 2])


def _revision(base: int, back: int | None) -> int:
    return 0 if back is None else base + back


@st.composite
def gets(draw: st.DrawFn) -> Resolve:
    key = draw(KEYS)
    end = draw(ENDS)
    back = draw(BACK)
    options: dict[str, Any] = {
        "limit": draw(LIMITS),
        "sort_order": draw(st.integers(0, 2)),
        "sort_target": draw(st.integers(0, 4)),
        "serializable": draw(st.booleans()),
        "keys_only": draw(st.booleans()),
        "count_only": draw(st.sampled_from([False, False, True])),
    }
    bounds = draw(
        st.lists(
            st.sampled_from(["min_mod", "max_mod", "min_create", "max_create"]),
            max_size=2,
            unique=True,
        )
    )
    at = draw(st.integers(0, 6))

    def resolve(base: int) -> Any:
        filters = {f"{bound}_revision": base + at for bound in bounds}
        return get(key, end, revision=_revision(base, back), **options, **filters)

    return resolve


@st.composite
def puts(draw: st.DrawFn) -> Resolve:
    options: dict[str, Any] = {
        "lease": draw(LEASES),
        "prev_kv": draw(st.booleans()),
        "ignore_value": draw(st.sampled_from([False, False, False, True])),
        "ignore_lease": draw(st.sampled_from([False, False, False, True])),
    }
    request = put(draw(KEYS), draw(VALUES), **options)
    return lambda _base: request


@st.composite
def deletes(draw: st.DrawFn) -> Resolve:
    request = delete(draw(KEYS), draw(ENDS), prev_kv=draw(st.booleans()))
    return lambda _base: request


@st.composite
def compares(draw: st.DrawFn) -> Resolve:
    key, end = draw(KEYS), draw(ENDS)
    target = draw(st.sampled_from(["version", "create_revision", "mod_revision", "value", "lease"]))
    result = draw(st.sampled_from(["=", ">", "<", "!="]))
    number = draw(st.integers(0, 4))
    text = draw(VALUES)

    def resolve(base: int) -> Any:
        wanted: Any = text if target == "value" else number
        if target.endswith("_revision") and number:
            wanted = base + number
        if target == "lease" and number:
            wanted = 500 + number
        return compare(key, target, result, wanted, end)

    return resolve


@st.composite
def txns(draw: st.DrawFn, depth: int = 2) -> Resolve:
    inner = st.one_of(gets(), puts(), deletes(), *([txns(depth - 1)] if depth > 1 else []))
    conditions = draw(st.lists(compares(), max_size=2))
    success = draw(st.lists(inner, max_size=3))
    failure = draw(st.lists(inner, max_size=3))

    def resolve(base: int) -> Any:
        return txn(
            [condition(base) for condition in conditions],
            [request(base) for request in success],
            [request(base) for request in failure],
        )

    return resolve


@st.composite
def leases(draw: st.DrawFn) -> Resolve:
    lease = draw(st.sampled_from([501, 502, 503]))
    request = draw(
        st.sampled_from(
            [
                rpc.LeaseGrantRequest(ID=lease, TTL=600),
                rpc.LeaseGrantRequest(ID=lease, TTL=900),
                rpc.LeaseRevokeRequest(ID=lease),
                rpc.LeaseLeasesRequest(),
            ]
        )
    )
    return lambda _base: request


@st.composite
def compactions(draw: st.DrawFn) -> Resolve:
    """Physical ones only: in Go a hash beside a compaction under way depends on how far it is."""
    back = draw(st.integers(-2, 5))
    return lambda base: rpc.CompactionRequest(revision=base + back, physical=True)


@st.composite
def hashes(draw: st.DrawFn) -> Resolve:
    back = draw(BACK)
    return lambda base: rpc.HashKVRequest(revision=_revision(base, back))


REQUESTS = st.one_of(puts(), puts(), gets(), deletes(), txns(), txns(), leases())
WITH_HISTORY = st.one_of(REQUESTS, REQUESTS, compactions(), hashes())


def converse(pair: Pair, requests: list[Resolve]) -> None:
    base = pair.align().same("KV/Range", get("a"))["header"]["revision"]
    for resolve in requests:
        request = resolve(base)
        note(f"{method_of(request)} {request}")
        same(pair, request)
    pair.same("KV/Range", get("\0", "\0"))


def same(pair: Pair, request: Any) -> None:
    go, ours = pair.call(method_of(request), request)
    if isinstance(request, rpc.LeaseLeasesRequest):  # their order is by expiry, a race of clocks
        assert sorted(lease.ID for lease in ours.leases) == sorted(lease.ID for lease in go.leases)
        return
    is_hash = isinstance(request, rpc.HashKVRequest)
    if is_hash and isinstance(go, Refused) and not isinstance(ours, Refused):
        # At the very revision that was compacted 3.5 refuses, while 3.7 answers.
        assert ours.compact_revision == request.revision
        return
    for answer in (go, ours):
        drop_leases_of_keys_alone(answer, request)
    assert masked(ours) == masked(go), f"{method_of(request)} {request}"


def test_keys_alone_differ_only_in_their_leases(pair: Pair) -> None:
    keys = get("a", "z", keys_only=True)
    by_value = get("a", "z", keys_only=True, sort_target=rpc.RangeRequest.VALUE)
    nested = txn([], [txn([], [keys], [])], [])
    same(pair.align(), rpc.LeaseGrantRequest(ID=501, TTL=600))
    for request in (put("b", "1", lease=501), keys, by_value, nested):
        same(pair, request)
    inner = pair.call("KV/Txn", nested)[1].responses[0].response_txn
    assert inner.responses[0].response_range.kvs[0].lease == 501
    assert [answer.kvs[0].lease for answer in pair.call("KV/Range", keys)] == [0, 501]


@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    "requests", [REQUESTS, WITH_HISTORY], ids=["requests", "with compactions and hashes"]
)
def test_generated_request_sequences_match_go_etcd(
    pair: Pair, long: bool, requests: st.SearchStrategy[Resolve]
) -> None:

    @settings(
        max_examples=1_500 if long else 80,
        suppress_health_check=list(HealthCheck),
        print_blob=True,
    )
    @given(st.lists(requests, min_size=1, max_size=14))
    def check(conversation: list[Resolve]) -> None:
        converse(pair, conversation)

    check()
