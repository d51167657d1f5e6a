"""Reads the HTTP pages of a member, which need neither a login nor a quorum."""

from __future__ import annotations

import json
import socket
import time
from contextlib import closing, suppress
from email.utils import parsedate_to_datetime
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from typing import Final

from corum.apps.credentials import ssl_context
from corum.apps.doctor.samples import Samples
from corum.client.options import DIAL_TIMEOUT_S, TIMEOUT_S, Tls, target
from corum.common.addresses import parse
from corum.common.values import MIB, value

PAGE_BYTES_MAX: Final = 16 * MIB
_FAILURES: Final = (OSError, HTTPException, ValueError, AttributeError)


@value
class Page:
    """The answers of the HTTP pages at one client URL."""

    metrics: Samples | None = None
    arguments: tuple[str, ...] = ()
    """The member's command line, or empty if the member does not expose it."""
    clock_ahead_s: float | None = None
    """How far the member's clock is ahead of this machine's, accurate to a second."""
    has_no_leader: bool = False

    @property
    def active_peers(self) -> set[int]:
        """The ids of the members that it is connected to."""
        return self.metrics.ids("etcd_network_active_peers", "Remote") if self.metrics else set()


def connect_error(endpoint: str) -> str:
    """Try to connect once, and return the error or "". A client would retry for seconds."""
    try:
        address = parse(endpoint)
        if address.is_unix:
            with socket.socket(socket.AF_UNIX) as probe:
                probe.settimeout(DIAL_TIMEOUT_S)
                probe.connect(address.host)
        else:
            place = (address.host or "localhost", address.port)
            socket.create_connection(place, DIAL_TIMEOUT_S).close()
    except OSError as error:
        return (error.strerror or str(error)).lower()
    except ValueError as error:
        return str(error)
    return ""


def read_page(endpoint: str, tls: Tls | None, metrics_port: int | None = None) -> Page:
    """Read /metrics and /debug/vars. Parts that cannot be read stay empty."""
    url = parse(target(endpoint, tls=tls is not None))
    if url.is_unix:
        return Page()
    text = health = ""
    arguments: tuple[str, ...] = ()
    ahead_s = None
    with suppress(*_FAILURES), closing(_connect(url.host, url.port, url.scheme, tls)) as member:
        text, date = _get(member, "/metrics")
        ahead_s = parsedate_to_datetime(date).timestamp() - time.time() if date else None
        variables = json.loads(_get(member, "/debug/vars")[0] or "{}")
        arguments = tuple(map(str, variables.get("cmdline", ())))
        if not text:
            health, _ = _get(member, "/health", 503)
    if not text and metrics_port is not None:
        with suppress(*_FAILURES), closing(_connect(url.host, metrics_port, "http", None)) as plain:
            text, _ = _get(plain, "/metrics")
    has_no_leader = "RAFT NO LEADER" in health or "\netcd_server_has_leader 0" in text
    return Page(Samples(text) if text else None, arguments, ahead_s, has_no_leader)


def _connect(host: str, port: int, scheme: str, tls: Tls | None) -> HTTPConnection:
    if scheme == "http":
        return HTTPConnection(host, port, timeout=TIMEOUT_S)
    return HTTPSConnection(host, port, timeout=TIMEOUT_S, context=ssl_context(tls or Tls()))


def _get(connection: HTTPConnection, path: str, status: int = 200) -> tuple[str, str]:
    """Return a page's body and the server's date. The body is "" if the status is not `status`."""
    connection.request("GET", path)
    answer = connection.getresponse()
    body = answer.read(PAGE_BYTES_MAX).decode("utf-8", "replace")
    return body if answer.status == status else "", answer.getheader("Date") or ""
