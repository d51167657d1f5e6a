"""Elections with threads: leaders, waiting candidates and observers."""

import threading

import pytest

from corum import Client
from corum.client.requests import put
from corum.recipes import Election, Leaders, NotHeld, Observer, Session
from support.waiting import WAIT_S, beside, keys, until


def test_candidates_lead_in_campaign_order(client: Client, name: str) -> None:
    """Each leader sees its own value, and fencing tokens increase."""
    with Session(client) as one, Session(client) as other:
        first, second = Election(one, name), Election(other, name)
        assert first.leader() is None
        token = first.campaign("one")
        waiting = beside(second.campaign, "two")
        until(lambda: len(keys(client, name)) == 2)
        leader = second.leader()
        assert leader is not None
        assert (leader.value, leader.create_revision) == (b"one", token)
        assert leader.key == f"{name}/{one.lease_id:x}".encode()
        assert not second.is_leader
        first.resign()
        assert waiting.result(WAIT_S) > token
        assert second.is_leader
        assert not first.is_leader
        first.resign()
        second.resign()
        assert second.leader() is None
        assert keys(client, name) == []


def test_only_the_leader_may_proclaim(client: Client, name: str) -> None:
    """A deposed leader or a waiting candidate cannot change the value."""
    with Session(client) as session:
        election = Election(session, name)
        with pytest.raises(NotHeld):
            election.proclaim("x")
        election.campaign("a")
        election.proclaim("b")
        leader = election.leader()
        assert leader is not None
        assert leader.value == b"b"
        client.delete(name, prefix=True)
        with pytest.raises(NotHeld):
            election.proclaim("c")


def test_a_dead_leader_is_succeeded_and_fenced(client: Client, name: str) -> None:
    """The lease of the leader goes: the next leads, and the old one's writes are refused."""
    one, other = Session(client, 2).open(), Session(client).open()
    old, new = Election(one, name), Election(other, name)
    old.campaign("old")
    condition = old.condition()
    waiting = beside(new.campaign, "new")
    until(lambda: len(keys(client, name)) == 2)
    client.revoke(one.lease_id)
    waiting.result(WAIT_S)
    assert not client.txn([condition], [put(name + "-data", "stale")])
    assert client.txn([new.condition()], [put(name + "-data", "fresh")])
    one.wait_lost(WAIT_S)
    assert not old.is_leader
    one.close()
    other.close()


def test_a_timed_out_campaign_leaves_no_key(client: Client, name: str) -> None:
    with Session(client) as one, Session(client) as other:
        Election(one, name).campaign("a")
        with pytest.raises(TimeoutError):
            Election(other, name).campaign("b", timeout_s=0.05)
        assert len(keys(client, name)) == 1


def test_observer_sees_every_leader_and_value(client: Client, name: str) -> None:
    """Covers no leader, two leaders and a proclamation. Closing ends the iteration."""
    seen: list[bytes] = []
    with Session(client) as session, Observer(client, name).observe() as leaders:

        def observe_all() -> None:
            seen.extend(leader.value for leader in leaders)

        with pytest.raises(TimeoutError):
            leaders.receive(0.01)
        observing = beside(observe_all)
        first, second = Election(session, name), Election(session, name)
        first.campaign("a")
        first.proclaim("b")
        until(lambda: seen[-1:] == [b"b"])
        waiting = beside(second.campaign, "c")
        until(lambda: len(keys(client, name)) == 2)
        first.resign()
        waiting.result(WAIT_S)
        until(lambda: seen[-1:] == [b"c"])
        client.compact(client.put(name + "-x").header.revision)
        second.proclaim("d")
        until(lambda: seen[-1:] == [b"d"])
        leaders.close()
        observing.result(WAIT_S)
    assert seen in ([b"a", b"b", b"c", b"d"], [b"b", b"c", b"d"])


def test_a_closed_observation_is_empty(client: Client, name: str) -> None:
    leaders = Observer(client, name).observe()
    leaders.close()
    assert list(leaders) == []
    assert isinstance(leaders, Leaders)


def test_only_one_of_many_leads(client: Client, name: str) -> None:
    """Ten threads campaign, lead for a moment and resign; never two at once."""
    leading = threading.Semaphore(1)
    with Session(client) as one, Session(client) as other:

        def run(number: int) -> None:
            election = Election((one, other)[number % 2], name)
            election.campaign(str(number))
            assert leading.acquire(blocking=False), "two lead"
            client.get(name)
            leading.release()
            election.resign()

        for thread in [beside(run, number) for number in range(10)]:
            thread.result(WAIT_S)
    assert keys(client, name) == []
