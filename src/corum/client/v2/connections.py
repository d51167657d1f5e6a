"""The HTTP client for the v2 API: a connection pool, TLS, redirects and HTTP proxies.

`corum.v2`, etcdctl, `corum copy-v2` and discovery all use it. Each has its own rules for failover.
"""

from __future__ import annotations

import http.client
import json
import ssl
from base64 import b64encode
from functools import cache
from typing import TYPE_CHECKING, cast
from urllib.parse import unquote, urljoin, urlsplit

from corum.client import forks

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from corum.common.values import JsonObject

Origin = tuple[str, str]
"""The scheme and the HOST:PORT of a URL."""
FORM = {"Content-Type": "application/x-www-form-urlencoded"}
REDIRECTS = (301, 302, 307, 308)
REDIRECTS_MAX = 10
FAILURES = (OSError, http.client.HTTPException)
"""The exceptions of a request that got no answer."""


def basic_auth(user: str, password: str, header: str = "Authorization") -> dict[str, str]:
    return {header: "Basic " + b64encode(f"{user}:{password}".encode()).decode()}


def tls_context(
    ca_file: str | None = None,
    cert_file: str | None = None,
    key_file: str | None = None,
    *,
    skip_verify: bool = False,
) -> ssl.SSLContext:
    """Load PEM files. Raises OSError."""
    context = ssl.create_default_context(cafile=ca_file or None)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # Python 3.13 would refuse CAs that Go accepts
    if skip_verify:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    if cert_file:
        context.load_cert_chain(cert_file, key_file or None)
    return context


class NeverSent(OSError):
    """The connection could not be made, so the member has not seen the call."""


class Answer:
    """Status, headers with lower-case names, and body."""

    __slots__ = ("body", "headers", "status")

    def __init__(self, status: int, headers: dict[str, str], body: bytes) -> None:
        self.status = status
        self.headers = headers
        self.body = body

    def json(self) -> JsonObject:
        """Decode the body. Raises ValueError unless it is a JSON object."""
        found: object = json.loads(self.body)
        if not isinstance(found, dict):
            raise ValueError("the answer is not a JSON object")
        return cast("JsonObject", found)

    @property
    def index(self) -> int:
        return int(self.headers.get("x-etcd-index", "0"))


class Connections:
    """Sends requests, from any thread.

    tls: called for the first https URL. idle_max: connections kept open for each origin.
    connect_timeout_s: by default that of the request. proxy_for: an origin's HTTP proxy, or "".
    """

    def __init__(
        self,
        tls: Callable[[], ssl.SSLContext] = tls_context,
        *,
        idle_max: int = 0,
        connect_timeout_s: float | None = None,
        proxy_for: Callable[[Origin], str] = lambda _: "",
    ) -> None:
        self._tls = cache(tls)
        self._proxy_for = proxy_for
        self._connect_timeout_s = connect_timeout_s
        self._idle_max = idle_max
        self._idle: dict[Origin, list[http.client.HTTPConnection]] = {}
        self._lock = forks.Lock()
        self._closed = False
        forks.register(self)

    def forked(self) -> None:
        """Close the inherited idle connections. This does not affect the parent."""
        idle, self._idle = self._idle, {}
        for connection in [one for several in idle.values() for one in several]:
            connection.close()

    def request(
        self,
        verb: str,
        url: str,
        body: str | None,
        headers: Mapping[str, str],
        timeout_s: float | None,
    ) -> Answer:
        """Like `call`, and follows redirects."""
        for _ in range(REDIRECTS_MAX):
            answer = self.call(verb, url, body, headers, timeout_s)
            if answer.status not in REDIRECTS or not answer.headers.get("location"):
                return answer
            url = urljoin(url, answer.headers["location"])
        raise http.client.HTTPException("client: too many redirects")

    def call(
        self,
        verb: str,
        url: str,
        body: str | None,
        headers: Mapping[str, str],
        timeout_s: float | None,
    ) -> Answer:
        """Send one request. Raises FAILURES, among them NeverSent and TimeoutError.

        If the member has closed an idle connection, a GET is retried on a new one.
        """
        parts = urlsplit(url)
        if parts.scheme not in ("http", "https"):
            raise http.client.HTTPException(f'unsupported protocol scheme "{parts.scheme}"')
        origin = (parts.scheme, parts.netloc)
        target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
        if parts.scheme == "http" and (proxy := self._proxy_for(origin)):
            origin, login = _parse_proxy(proxy)
            target, headers = url, {**headers, **login}
        connection = self._take(origin)
        if connection is not None:
            try:
                return self._exchange(origin, connection, verb, target, body, headers, timeout_s)
            except TimeoutError:
                raise
            except FAILURES:
                if verb != "GET":
                    raise
        connection = self._new(origin, timeout_s, is_proxy=target == url)
        return self._exchange(origin, connection, verb, target, body, headers, timeout_s)

    def close(self) -> None:
        """Close idle connections at once, and the others after their request. Idempotent."""
        with self._lock:
            self._closed = True
            idle = [one for several in self._idle.values() for one in several]
            self._idle.clear()
        for connection in idle:
            connection.close()

    def _take(self, origin: Origin) -> http.client.HTTPConnection | None:
        """Take an idle connection that is still open from the pool, or return None."""
        while True:
            with self._lock:
                idle = self._idle.get(origin)
                connection = idle.pop() if idle else None
            if connection is None or not _is_dropped(connection):
                return connection
            connection.close()

    def _new(
        self, origin: Origin, timeout_s: float | None, *, is_proxy: bool
    ) -> http.client.HTTPConnection:
        scheme, host = origin
        timeout_s = self._connect_timeout_s or timeout_s
        if scheme == "http":
            connection = http.client.HTTPConnection(host, timeout=timeout_s)
        elif not is_proxy and (proxy := self._proxy_for(origin)):
            (_, via), login = _parse_proxy(proxy)
            connection = http.client.HTTPSConnection(via, timeout=timeout_s, context=self._tls())
            connection.set_tunnel(host, headers=login)
        else:
            connection = http.client.HTTPSConnection(host, timeout=timeout_s, context=self._tls())
        try:
            connection.connect()
        except OSError as error:
            connection.close()
            raise NeverSent(str(error)) from error
        return connection

    def _exchange(
        self,
        origin: Origin,
        connection: http.client.HTTPConnection,
        verb: str,
        target: str,
        body: str | None,
        headers: Mapping[str, str],
        timeout_s: float | None,
    ) -> Answer:
        try:
            connection.timeout = timeout_s
            if connection.sock is not None:
                connection.sock.settimeout(timeout_s)
            connection.request(verb, target, body, dict(headers))
            response = connection.getresponse()
            data = response.read()
        except BaseException:
            connection.close()
            raise
        if response.will_close:
            connection.close()
        else:
            self._give_back(origin, connection)
        found = {name.lower(): value for name, value in response.getheaders()}
        return Answer(response.status, found, data)

    def _give_back(self, origin: Origin, connection: http.client.HTTPConnection) -> None:
        with self._lock:
            idle = self._idle.setdefault(origin, [])
            if not self._closed and len(idle) < self._idle_max:
                idle.append(connection)
                return
        connection.close()


def _parse_proxy(url: str) -> tuple[Origin, dict[str, str]]:
    """Return a proxy's origin and the header that logs in to it."""
    parts = urlsplit(url if "://" in url else f"http://{url}")
    user, password = unquote(parts.username or ""), unquote(parts.password or "")
    login = basic_auth(user, password, "Proxy-Authorization") if user else {}
    return (parts.scheme, parts.netloc.rpartition("@")[2]), login


def _is_dropped(connection: http.client.HTTPConnection) -> bool:
    """Whether the server has closed an idle connection, which makes its socket readable."""
    from select import POLLIN, poll

    if connection.sock is None:
        return True
    readable = poll()
    readable.register(connection.sock, POLLIN)
    return bool(readable.poll(0))
