"""Redirects and HTTP proxies of the v2 HTTP client."""

from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from corum.client.v2.connections import Connections, NeverSent
from support.waiting import beside


class Echo(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response_only(307 if self.path == "/old" else 200)
        self.send_header("Location", "/new")
        self.end_headers()
        self.wfile.write(f"{self.path} {self.headers['Proxy-Authorization']}".encode())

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
    assert Connections().request("GET", f"http://{echo}/old", None, {}, 60).body == b"/new None"


def test_a_proxy_gets_the_whole_url_or_a_tunnel_request(echo: str) -> None:
    connections = Connections(proxy_for=lambda _: f"a:b@{echo}")
    answer = connections.request("GET", f"http://{echo}/k?x=1", None, {}, 60)
    assert answer.body.decode() == f"http://{echo}/k?x=1 Basic YTpi"
    with pytest.raises(NeverSent, match=f"403 {echo} Basic YTpi"):
        connections.request("GET", f"https://{echo}/k", None, {}, 60)
