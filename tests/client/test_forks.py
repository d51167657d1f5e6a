"""Objects of a process in its forked children: gunicorn's --preload, Celery, multiprocessing."""

import asyncio
import pickle
import sys
from collections.abc import Iterator

import pytest

import corum
from corum import v2
from corum.recipes import Config, Election, Mutex, RecipeError, Session, SessionExpired, publish
from support.forking import in_child


@pytest.fixture(scope="module")
def member() -> Iterator[corum.Member]:
    with corum.Member() as member:
        yield member


@pytest.fixture
def client(member: corum.Member) -> Iterator[corum.Client]:
    with corum.Client(member.endpoint, timeout_s=10) as client:
        yield client


def test_a_client_works_in_a_child(client: corum.Client) -> None:
    """It works whether or not it was used before the fork, and the parent's client continues."""
    client.put("a", "parent")

    def work() -> str:
        client.put("a", "child")
        client.close()
        return client.endpoints[0]

    assert in_child(work) == client.endpoints[0]
    assert client.get("a").text == "child"


def test_a_client_can_be_passed_to_a_child_process(client: corum.Client) -> None:
    """`multiprocessing` sends its arguments where it does not fork."""
    with pickle.loads(pickle.dumps(client)) as sent:
        assert sent.put("a", "b").header.revision > 0
    secure = corum.AsyncClient("a:1", timeout_s=3, tls=corum.Tls(ca_file="ca.pem"))
    options = pickle.loads(pickle.dumps(secure))._options
    assert (options.endpoints, options.timeout_s, options.tls.ca_file) == (("a:1",), 3, "ca.pem")


def test_an_asynchronous_client_works_in_a_child(member: corum.Member) -> None:
    """Each process has an event loop of its own."""
    client = corum.AsyncClient(member.endpoint, timeout_s=10)

    async def write() -> int:
        async with client:
            return (await client.put("b", "1")).header.revision

    assert in_child(lambda: asyncio.run(write())) > 0
    assert asyncio.run(write()) > 0


def test_a_watch_continues_in_a_child(client: corum.Client) -> None:
    """It resumes from the revision that the parent's watch had reached."""
    with client.watch("w/", prefix=True) as watch:
        client.put("w/1", "1")
        assert next(watch).value == b"1"
        client.put("w/2", "2")
        assert in_child(lambda: next(watch).value) == b"2"
        assert next(watch).value == b"2"


def test_a_child_does_not_release_the_parents_leases(client: corum.Client) -> None:
    """Leaving the `with` blocks in a child releases nothing. The child knows it holds nothing."""
    with Session(client, ttl_s=60) as session, Mutex(session, "job") as _, client.lease(60) as own:
        election = Election(session, "leader")
        election.campaign("me")
        client.put("own", "", lease=own)

        def work() -> tuple[bool, ...]:
            inherited = (session.lost, own.lost, election.is_leader)
            with pytest.raises(SessionExpired, match="open another one here"):
                Mutex(session, "other").acquire()
            election.resign()
            own.revoke()
            session.close()
            with Session(client, ttl_s=60) as mine:
                return (*inherited, mine.lost)

        assert in_child(work) == (True, True, False, False)
        assert not session.lost
        assert len(client.range("job/", prefix=True)) == 1
        assert election.is_leader
        assert client.get("own") is not None


def test_a_child_exits_without_hanging(client: corum.Client) -> None:
    """`sys.exit` in a child leaves every block of the parent."""

    def work() -> str:
        try:
            sys.exit(3)
        finally:
            client.close()

    with Session(client, ttl_s=60) as session, Mutex(session, "unwound"):
        with pytest.raises(AssertionError, match="SystemExit: 3"):
            in_child(work)
        assert len(client.range("unwound/", prefix=True)) == 1


def test_configuration_must_be_reopened_in_a_child(client: corum.Client) -> None:
    """The child has no watcher thread until it reopens the configuration."""
    publish(client, "cfg/", {"currency": "EUR"})
    with Config(client, "cfg/") as config:

        def work() -> str:
            with pytest.raises(RecipeError, match="forked this one"):
                config.get("currency")
            with config:
                return config.get("currency")

        assert in_child(work) == "EUR"
        assert config.publish({"currency": "USD"})
        assert config.get("currency") == "USD"


def test_a_v2_client_works_in_a_child(member: corum.Member) -> None:
    """The child opens its own connection, because a shared one would mix up the responses."""
    host, _, port = member.endpoint.partition(":")
    with v2.Client(host, int(port)) as client:
        client.write("/a", "1")
        assert in_child(lambda: client.write("/a", "2").value) == "2"
        assert client.read("/a").value == "2"


def test_a_child_cannot_stop_the_parents_member(client: corum.Client, member: corum.Member) -> None:
    """The member runs only in the parent."""
    in_child(member.stop)
    client.put("a", "b")
