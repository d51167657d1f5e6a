"""`corum dns register` keeps its registration through failures of etcd."""

import threading

import pytest

import corum
from corum.cli.corum.dns import _hold
from corum.client.errors import ClientError
from support.servers import free_port
from support.waiting import beside, until

KEY = "/skydns/local/skydns/web"


@pytest.mark.slow
def test_a_registration_survives_deletions_outages_and_data_loss(
    capsys: pytest.CaptureFixture[str],
) -> None:
    url = f"http://127.0.0.1:{free_port()}"
    signal = threading.Event()
    with corum.Client(url, timeout_s=1) as client, corum.Client(url) as other:

        def held() -> str | None:
            return other.get_text(KEY)

        holding = beside(_hold, client, KEY, "mine", 6, signal.wait)
        until(lambda: "is not registered" in capsys.readouterr().err)
        with corum.Member(client_url=url):
            until(lambda: "until Ctrl-C" in capsys.readouterr().out)
            assert held() == "mine"
            other.delete(KEY)
            until(lambda: held() == "mine")
            other.put(KEY, "yours")
            assert held() == "yours", "others may write it"
        with corum.Member(client_url=url):
            until(lambda: "is registered again" in capsys.readouterr().err)
            assert held() == "mine"
            signal.set()
            holding.result(60)
            assert held() is None


def test_permanent_errors_are_raised(caplog: pytest.LogCaptureFixture) -> None:
    with (
        corum.Member() as member,
        corum.Client(member.endpoint) as client,
        pytest.raises(ClientError, match="key is not provided"),
    ):
        _hold(client, "", "mine", 30, threading.Event().wait)
    assert "trying again" not in caplog.text
