"""Locks after a lost session, counters under contention, and recipes on the simulator."""

import asyncio
from pathlib import Path

import pytest

import corum
from corum.recipes import (
    AsyncCounter,
    Config,
    Counter,
    Election,
    Mutex,
    Queue,
    RecipeError,
    Session,
    SessionExpired,
    atomically,
)
from corum.sim.playground import SimulatedEtcd
from support.servers import free_port
from support.waiting import WAIT_S, beside, keys, run


def expire(session: Session) -> None:
    session.client.revoke(session.lease_id)
    with pytest.raises(SessionExpired):
        Election(session, "expired").campaign("")
    assert session.lost


def test_a_shared_lock_works_again_and_its_old_holder_is_told(
    client: corum.Client, name: str
) -> None:
    with Session(client) as session:
        mutex = Mutex(session, name)
        old = mutex.acquire()
        expire(session)
        new, is_held = beside(lambda: (mutex.acquire(), mutex.held)).result(WAIT_S)
        assert new > old
        assert is_held
        assert session.lost
        assert not mutex.held
        assert not client.txn([mutex.condition()])
        mutex.wait_lost(timeout_s=WAIT_S)
        mutex.release()
        assert client.txn([mutex.condition(new)])
    assert keys(client, name) == []
    with pytest.raises(SessionExpired):
        mutex.acquire()


def test_reopening_a_session_does_not_revive_its_holders(client: corum.Client, name: str) -> None:
    with Session(client) as session:
        mutex, election = Mutex(session, f"{name}/m"), Election(session, f"{name}/e")
        mutex.acquire()
        election.campaign("")
        expire(session)
        assert not session.open().lost
        assert not mutex.held
        assert not election.is_leader
        with pytest.raises(TimeoutError):
            session.wait_lost(0)
        election.campaign("")
        assert election.is_leader


def test_concurrent_additions_cost_one_entry_each(endpoint: str, name: str) -> None:
    async def main() -> None:
        async with corum.AsyncClient(endpoint) as client:
            before = (await client.status()).raft_index
            ids = await asyncio.gather(*(AsyncCounter(client, name).add() for _ in range(100)))
            assert sorted(ids) == list(range(1, 101))
            assert (await client.status()).raft_index - before < 120

    run(main())


def test_recipes_work_on_the_simulator_or_say_why_not() -> None:
    etcd = SimulatedEtcd()
    assert Counter(etcd, "n").add(2) == 2
    assert atomically(etcd, lambda txn: txn.get("n")) == b"2"
    queue = Queue(etcd, "q")
    queue.put("item")
    assert queue.get() == b"item"
    for waits in (queue.get, lambda: Session(etcd), lambda: Config(etcd, "c/")):
        with pytest.raises(RecipeError, match="simulated cluster"):
            waits()


@pytest.mark.slow
def test_locks_work_after_an_outage_longer_than_the_ttl(tmp_path: Path) -> None:
    with (
        corum.Member(tmp_path / "data", client_url=f"http://127.0.0.1:{free_port()}") as member,
        corum.Client(member.endpoint, timeout_s=WAIT_S) as client,
        Session(client, 5) as session,
    ):
        mutex = Mutex(session, "lock")
        with mutex as old:
            member.stop()
            mutex.wait_lost(timeout_s=WAIT_S)
        member.start()
        assert mutex.acquire(WAIT_S) > old
