"""A client reports the loss of its cluster and its return, once each."""

import asyncio
import logging
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from datetime import UTC, datetime
from pathlib import Path

import pytest

import corum
from corum import AsyncClient, Client, LocalCluster
from corum.client.errors import ClientError, DeadlineExceeded
from corum.recipes import AsyncConfig, Config, Mirror, Monitor, Services
from support.servers import free_port
from support.waiting import WAIT_S, run, until, until_async

pytestmark = pytest.mark.slow

type Start = Callable[[], corum.Member]


@pytest.fixture
def quick(patch_io: pytest.MonkeyPatch) -> None:
    for kind in ("_sync", "_async"):
        patch_io.setattr(f"corum.client.{kind}.outages.LOST_S", 0.1)
        patch_io.setattr(f"corum.client.{kind}.outages.PAUSE_S", 0.02)


@pytest.fixture
def start(tmp_path: Path, quick: None) -> Iterator[Start]:
    """Starts a member, each time with the same address and data."""
    url = f"http://127.0.0.1:{free_port()}"
    with ExitStack() as stack:
        yield lambda: stack.enter_context(corum.Member(tmp_path / "data", client_url=url))


def lines(caplog: pytest.LogCaptureFixture) -> list[str]:
    warnings = [one for one in caplog.records if one.levelno >= logging.WARNING]
    return [one.getMessage() for one in warnings if one.name == "corum.client"]


def use(client: Client, way: str) -> object:
    if way == "watch":
        return client.watch("quiet")  # nobody reads it
    if way == "lease":
        return client.lease(3600).keep_alive()
    return client.get("k")


@pytest.mark.parametrize("way", ["call", "watch", "lease"])
def test_the_loss_and_the_return_are_reported_once(
    start: Start, caplog: pytest.LogCaptureFixture, way: str
) -> None:
    member = start()
    heard: list[str] = []
    with Client(member.endpoint, timeout_s=WAIT_S, on_state=heard.append) as client:
        assert client.state == "connecting"
        _kept = use(client, way)
        assert client.state == "connected"
        before = datetime.now(UTC)
        member.stop()
        for _ in range(3 if way == "call" else 0):
            with pytest.raises(DeadlineExceeded):
                client.get("k", timeout_s=0.1)
        until(lambda: heard)
        assert client.state == "lost"
        assert client.namespaced("view/").state == "lost"
        assert before <= client.lost_since <= datetime.now(UTC)
        start()
        until(lambda: len(heard) == 2)
        assert client.state == "connected"
        assert client.lost_since is None
    assert client.state == "closed"
    assert heard == ["lost", "connected"]
    lost, back = lines(caplog)
    assert lost.startswith(f"the cluster at {client.endpoints[0]} has not served for ")
    assert back.startswith(f"the cluster at {client.endpoints[0]} is back after ")


def test_the_asyncio_client_and_its_config_report_them_too(
    start: Start, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        member = start()
        heard: asyncio.Queue[str] = asyncio.Queue()
        client = AsyncClient(member.endpoint, timeout_s=WAIT_S, on_state=heard.put_nowait)
        async with client, AsyncConfig(client, "config/") as config:
            assert config.stale_since is None
            before = datetime.now(UTC)
            await asyncio.to_thread(member.stop)
            assert await heard.get() == "lost"
            assert before <= config.stale_since <= datetime.now(UTC)
            member = await asyncio.to_thread(start)
            assert await heard.get() == "connected"

            async def is_current() -> bool:
                return config.stale_since is None

            await until_async(is_current)
            await asyncio.to_thread(member.stop)
            assert await heard.get() == "lost"
        assert len(asyncio.all_tasks()) <= 2, "the probes end with the client"

    run(main())
    assert len(lines(caplog)) == 3


def test_copies_say_since_when_they_may_be_old(start: Start) -> None:
    member = start()
    with Client(member.endpoint, timeout_s=WAIT_S) as client, ExitStack() as stack:
        kinds = (Mirror, Config, Monitor, Services)
        copies = [stack.enter_context(kind(client, "a/")) for kind in kinds]
        assert [copy.stale_since for copy in copies] == [None] * len(copies)
        before = datetime.now(UTC)
        member.stop()
        until(lambda: client.state == "lost")
        noticed = datetime.now(UTC)
        assert all(before <= copy.stale_since <= noticed for copy in copies)
        start()
        until(lambda: not any(copy.stale_since for copy in copies))
        stack.close()
        assert all(copy.stale_since > noticed for copy in copies)


def test_the_time_of_an_interruption_stays_when_the_outage_is_declared(
    quick: None, patch_io: pytest.MonkeyPatch
) -> None:
    patch_io.setattr("corum.client._sync.outages.LOST_S", WAIT_S)
    with (
        LocalCluster(1) as cluster,
        Client(cluster.endpoints, timeout_s=WAIT_S) as client,
        Mirror(client, "a/") as mirror,
    ):
        cluster.pause(*cluster.members)
        with pytest.raises(DeadlineExceeded):  # a call fails before the watch does
            client.get("k", timeout_s=0.2)
        cluster.kill(*cluster.members)
        until(lambda: mirror.stale_since)
        since = mirror.stale_since
        patch_io.setattr("corum.client._sync.outages.LOST_S", 0)
        until(lambda: client.state == "lost")
        assert mirror.stale_since == since


def test_a_copy_that_follows_again_does_not_wait_for_the_clients_next_probe(
    start: Start, patch_io: pytest.MonkeyPatch
) -> None:
    member = start()
    with Client(member.endpoint, timeout_s=WAIT_S) as client, Mirror(client, "a/") as mirror:
        member.stop()
        until(lambda: client.state == "lost")
        patch_io.setattr("corum.client._sync.outages.PAUSE_S", 10 * WAIT_S)
        member = start()
        until(lambda: mirror.stale_since is None)
        followed = datetime.now(UTC)
        member.stop()
        assert until(lambda: mirror.stale_since) >= followed


def test_a_mirror_whose_watch_is_refused_is_stale_although_the_cluster_serves(start: Start) -> None:
    member = start()
    with Client(member.endpoint, user="root", password="pw", timeout_s=WAIT_S) as root:
        for name in ("root", "joe"):
            root.auth.add_role(name)
            root.auth.add_user(name, "pw")
            root.auth.grant_role(name, name)
        root.auth.permit("joe", "read", "a/", prefix=True)
        root.auth.enable()
        joe = Client(member.endpoint, user="joe", password="pw", timeout_s=WAIT_S)
        with joe, Mirror(joe, "a/") as mirror:
            root.auth.revoke_role("joe", "joe")
            member.stop()
            until(lambda: joe.state == "lost")
            since = mirror.stale_since
            start()
            until(lambda: joe.state == "connected")
            with pytest.raises(ClientError, match="permission denied"):
                mirror.wait_for(len, WAIT_S)
            assert mirror.stale_since == since
            root.auth.grant_role("joe", "joe")
            until(lambda: mirror.stale_since is None)


def test_a_listener_may_close_the_client_and_fail(
    start: Start, caplog: pytest.LogCaptureFixture
) -> None:
    def give_up(_: str) -> None:
        client.close()
        raise KeyError("of the listener")

    member = start()
    client = Client(member.endpoint, timeout_s=WAIT_S, on_state=give_up, log_outages=False)
    with client.watch("k"):
        member.stop()
        until(lambda: lines(caplog))
    assert client.state == "closed"
    assert lines(caplog) == ["on_state has failed"]
    assert "KeyError: 'of the listener'" in caplog.text


def test_probes_that_begin_while_the_client_closes_end_too(quick: None) -> None:
    client = Client(f"127.0.0.1:{free_port()}")
    client.close()
    client.session.outages.doubt()  # by a thread that had still seen the client open
    until(lambda: not client.session.outages._running)


@pytest.mark.process
def test_the_loss_of_a_member_is_no_outage_but_that_of_the_quorum_is(
    quick: None, caplog: pytest.LogCaptureFixture
) -> None:
    heard: list[str] = []
    with LocalCluster(3, relayed=False) as cluster:
        first, second = cluster.followers()
        endpoints = sorted(cluster.endpoints, key=cluster.members[first].endpoint.__ne__)
        with Client(endpoints, timeout_s=WAIT_S, on_state=heard.append) as client:
            watch = client.watch("k")
            cluster.kill(first)
            with Client(endpoints[1:], timeout_s=WAIT_S) as other:
                other.put("k", "moved")
            assert watch.receive(WAIT_S)[0].text == "moved"
            until(lambda: not client.session.outages._running)
            assert heard == []

            cluster.kill(second)
            until(lambda: heard)
            with suppress(TimeoutError):
                watch.receive(0.1)
            assert client.get("k", serializable=True).text == "moved"
            assert client.state == "lost", "an answer without a quorum ends no outage"
            cluster.start(second, wait=False)
            until(lambda: len(heard) == 2)
    assert heard == ["lost", "connected"]
    assert len(lines(caplog)) == 2
