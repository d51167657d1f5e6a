"""`corum dns register` keeps its registration through failures of etcd."""

from collections.abc import Iterator

import pytest

import corum
from corum.apps.dns import holding
from corum.apps.dns.holding import Holder
from corum.client.errors import ClientError
from support.servers import free_port

KEY = "/skydns/local/skydns/web"


def test_a_registration_survives_deletions_outages_and_data_loss(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(holding, "CALL_S", 0.5)
    url = f"http://127.0.0.1:{free_port()}"
    first, second = corum.Member(client_url=url), corum.Member(client_url=url)
    told: list[str] = []
    with corum.Client(url) as client, corum.Client(url) as other:

        def held() -> str:
            found = other.get(KEY)
            return found.text if found else ""

        def steps() -> Iterator[bool]:
            """Steps that run between two checks of the key; True ends the test."""
            assert not told, "nobody answers yet"
            first.start()
            while not told:
                yield False
            assert held() == "mine"
            other.delete(KEY)
            yield False
            assert held() == "mine"
            other.put(KEY, "yours")
            yield False
            assert held() == "yours", "others may write it"
            first.stop()
            yield False
            second.start()
            while not held():
                yield False
            assert held() == "mine"
            yield True

        happening = steps()
        Holder(client, KEY, "mine", 30).hold(
            lambda pause_s: next(happening), lambda: told.append(KEY)
        )
        assert (held(), told) == ("", [KEY])
        second.stop()


def test_permanent_errors_are_raised() -> None:
    with (
        corum.Member() as member,
        corum.Client(member.endpoint) as client,
        pytest.raises(ClientError, match="key is not provided"),
    ):
        Holder(client, "", "mine", 30).hold(lambda pause_s: True, lambda: None)
