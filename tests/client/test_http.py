"""The HTTP client: redirects, proxies, failover and streaming."""

import socket
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from corum.client.errors import Unavailable
from corum.client.http import Http
from corum.client.http_pool import Connections, NeverSent
from corum.client.options import Options
from support.servers import free_port
from support.waiting import beside


class Echo(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response_only(307 if self.path == "/old" else 200)
        self.send_header("Location", "/new")
        self.end_headers()
        self.wfile.write(f"{self.path} {self.headers['Proxy-Authorization']}".encode())

    def do_PUT(self) -> None:
        """Close the connection without an answer."""

    def do_POST(self) -> None:
        self.send_response_only(200)
        self.send_header("Content-Length", "100")
        self.end_headers()
        self.wfile.write(b"only a part")

    def do_CONNECT(self) -> None:
        self.send_response_only(403, f"{self.path} {self.headers['Proxy-Authorization']}")
        self.end_headers()


@pytest.fixture
def echo() -> Iterator[str]:
    with HTTPServer(("127.0.0.1", 0), Echo) as server:
        beside(server.serve_forever, 0.01)
        yield f"127.0.0.1:{server.server_port}"
        server.shutdown()


def test_a_relative_redirect_is_followed(echo: str) -> None:
    response = Connections().request("GET", f"http://{echo}", "/old", None, {}, 60)
    assert response.whole().body == b"/new None"


def test_a_proxy_gets_the_whole_url_or_a_tunnel_request(echo: str) -> None:
    connections = Connections(proxy_for=lambda _: f"a:b@{echo}")
    answer = connections.request("GET", f"http://{echo}", "/k?x=1", None, {}, 60).whole()
    assert answer.body.decode() == f"http://{echo}/k?x=1 Basic YTpi"
    with pytest.raises(NeverSent, match=f"403 {echo} Basic YTpi"):
        connections.request("GET", f"https://{echo}", "/k", None, {}, 60)


def test_a_dead_endpoint_is_skipped(echo: str) -> None:
    http = Http(Options([f"127.0.0.1:{free_port()}", echo], timeout_s=60))
    assert http.request("GET", "/k").body == b"/k None"
    assert http.endpoint == f"http://{echo}"


@pytest.mark.slow
def test_a_write_avoids_a_silent_first_endpoint(echo: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        http = Http(Options([f"127.0.0.1:{silent.getsockname()[1]}", echo], timeout_s=30))
        with http.stream("POST", "/k") as response:
            assert response.read(4) == b"only"


def test_a_write_that_was_sent_is_not_repeated_elsewhere(echo: str) -> None:
    dead = f"127.0.0.1:{free_port()}"
    with pytest.raises(Unavailable) as raised:
        Http(Options([echo, dead], timeout_s=60)).request("PUT", "/k")
    assert echo in str(raised.value)
    assert dead not in str(raised.value)


def test_a_stream_that_is_cut_off_raises(echo: str) -> None:
    with Http(Options(echo, timeout_s=60)).stream("POST", "/k") as response:
        assert response.read(4) == b"only"
        with pytest.raises(ConnectionError, match="cut off"):
            response.read(50)


def test_a_handshake_that_hangs_is_reported_in_plain_words() -> None:
    with socket.create_server(("127.0.0.1", 0)) as frozen:
        url = f"https://127.0.0.1:{frozen.getsockname()[1]}"
        with pytest.raises(Unavailable, match=f"^{url}: no answer in time$"):
            Http(Options([url], dial_timeout_s=0.05)).request("GET", "/version")
