"""Registrations and candidacies survive the loss of their sessions."""

import pytest

import corum
from corum import Client
from corum.recipes import (
    AsyncElection,
    Monitor,
    Mutex,
    Queue,
    RecipeError,
    Services,
    Session,
    SessionExpired,
    campaigning,
    campaigning_async,
    registered,
)
from support.waiting import WAIT_S, until, until_async


def test_a_registration_comes_back_after_a_lost_session(client: Client, name: str) -> None:
    """It has a new lease. Leaving the block removes it."""
    with Services(client, name) as services:
        with registered(client, name, "10.0.0.1:25", {"load": 1}, ttl_s=9) as here:
            lost = here.wait(WAIT_S)._presence.session.lease_id
            services.pick(WAIT_S)  # the mirror must have seen the first registration
            client.revoke(lost)
            services.wait_for(lambda found: not found, WAIT_S)
            assert services.pick(WAIT_S).metadata == {"load": 1}
            assert client.get(f"{name}/10.0.0.1:25").lease != lost
        services.wait_for(lambda found: not found, WAIT_S)


def test_a_leader_campaigns_again_after_a_lost_session(client: Client, name: str) -> None:
    """Another candidate leads meanwhile, but never both at once."""
    with campaigning(client, name, "one", ttl_s=9) as one:
        first = one.wait(WAIT_S)
        with campaigning(client, name, "two", ttl_s=9) as two:
            with pytest.raises(TimeoutError, match="s for the leadership of"):
                two.wait(0.01)
            until(lambda: len(client.range(f"{name}/", prefix=True)) == 2)
            client.revoke(first.session.lease_id)
            assert two.wait(WAIT_S).is_leader
            until(lambda: one.held is None)
        again = one.wait(WAIT_S)
        assert again.is_leader
        assert again is not first
    assert one.held is None
    with pytest.raises(RecipeError, match="given up"):
        one.wait()


async def _lead(endpoint: str, name: str) -> None:
    async with (
        corum.AsyncClient(endpoint) as client,
        campaigning_async(client, name, "me", ttl_s=9) as post,
    ):
        first = await post.wait(WAIT_S)
        assert isinstance(first, AsyncElection)
        await client.revoke(first.session.lease_id)

        async def is_another() -> bool:
            return post.held not in (None, first)

        await until_async(is_another)


def test_lost_sessions_are_recovered_with_asyncio(endpoint: str, name: str) -> None:
    """The recovery runs in its own task."""
    import asyncio

    asyncio.run(_lead(endpoint, name))


def test_using_an_unopened_recipe_raises(client: Client, name: str) -> None:
    """Otherwise it would find nothing or wait forever."""
    with pytest.raises(RecipeError, match=r"call open\(\)"):
        Services(client, name).pick()
    with pytest.raises(RecipeError, match=r"call open\(\)"):
        Monitor(client, name).alive()
    with pytest.raises(RecipeError, match=r"call open\(\)"):
        registered(client, name, "a:1").wait()
    with pytest.raises(SessionExpired, match=r"call open\(\)"):
        Mutex(Session(client), name).acquire()


def test_a_timeout_says_what_was_waited_for(client: Client, name: str) -> None:
    """The message also has the duration."""
    with pytest.raises(TimeoutError, match=f"waited 0.01 s for an item of the queue {name}"):
        Queue(client, name).get(timeout_s=0.01)
    with Session(client, ttl_s=9) as session, Mutex(session, name):
        with pytest.raises(TimeoutError, match=f"waited 0.01 s for the lock {name}"):
            Mutex(session, name).acquire(timeout_s=0.01)
        with pytest.raises(TimeoutError, match="for the end of the session"):
            session.wait_lost(0.01)
