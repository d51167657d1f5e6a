"""The `grpc_server_*` metrics count messages and durations as Go etcd's do."""

import re

import pytest

import corum
from corum.client.errors import ClientError
from support import servers
from support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.slow]


def sample(server, name, method):
    text = server.http("GET", "/metrics")[1].decode()
    found = re.search(rf'grpc_server_{name}{{grpc_method="{method}".*}} (\S+)', text)
    return found and float(found[1])


def test_messages_are_counted_and_calls_are_not_timed_by_default(our_server):
    with corum.Client(our_server.endpoint) as client, client.watch("k") as watch:
        client.put("k", "v")
        next(watch)
        with pytest.raises(ClientError):
            client.put("k", "v", lease=1)
        assert sample(our_server, "msg_received_total", "Put") == 2
        assert sample(our_server, "msg_sent_total", "Put") == 2
        assert sample(our_server, "msg_sent_total", "Watch") == 2
    assert sample(our_server, "handling_seconds_count", "Put") is None


def test_extensive_metrics_time_calls_and_streams(our_program, tmp_path):
    with servers.running(our_program, tmp_path, "--metrics=extensive") as server:
        with corum.Client(server.endpoint) as client, client.watch("k"):
            client.put("k", "v")
        until(lambda: sample(server, "handling_seconds_count", "Watch") == 1)
        assert sample(server, "handling_seconds_count", "Put") == 1
        put_s, watch_s = (sample(server, "handling_seconds_sum", name) for name in ("Put", "Watch"))
        assert 0 < put_s < watch_s < 60
