"""Facts about a cluster for `corum doctor`: each member's status, metrics, certificate and clock.

Everything is read with calls that need no quorum, so a cluster that has lost it is described too.
"""

from __future__ import annotations

import json
import ssl
import time
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from email.utils import parsedate_to_datetime
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from itertools import repeat
from typing import Any, Final

from corum import Client
from corum.addresses import parse, split
from corum.apps.doctor.samples import Samples
from corum.client import methods, results
from corum.client.errors import ClientError
from corum.client.options import Tls, target
from corum.client.results import Member, Status
from corum.errors import NOT_SUPPORTED_FOR_LEARNER
from corum.pb import rpc
from corum.values import MIB, value

TIMEOUT_S: Final = 5.0
ASKED_AT_ONCE: Final = 8
PAGE_BYTES_MAX: Final = 16 * MIB
DAY_S: Final = 86_400


@value
class Page:
    """The answers of the HTTP pages at one client URL."""

    metrics: Samples | None = None
    arguments: tuple[str, ...] = ()
    """The member's command line; empty when it does not show it."""
    clock_ahead_s: float | None = None
    """How far its clock is ahead of this machine's, within a second."""
    certificate_days: float | None = None
    """Until its certificate ends; None without TLS, or when the certificate is not checked."""


@value
class Answer:
    """One endpoint: `status` is None when it did not answer, and `error` says why."""

    endpoint: str
    status: Status | None
    members: tuple[Member, ...]
    page: Page
    error: str = ""


@value
class Cluster:
    """All members that the list names, and the answers that came."""

    members: tuple[Member, ...]
    answers: tuple[Answer, ...]

    def name(self, member_id: int) -> str:
        """The name of a member, or its id if it has none."""
        found = next((m.name for m in self.members if m.member_id == member_id), "")
        return found or f"{member_id:x}"

    def answer_of(self, member_id: int) -> Answer | None:
        """The answer of this member, if it gave one."""
        for answer in self.answers:
            if answer.status is not None and answer.status.header.member_id == member_id:
                return answer
        return None


def look(arguments: dict[str, Any], metrics_port: int | None = None) -> Cluster:
    """Ask the endpoints in `arguments` (of `corum.Client`), then all other members by the URLs that
    they advertise.

    `metrics_port`: where members show their metrics by plain HTTP, if not at their client URLs.
    """
    given = split(arguments["endpoints"])
    first = _ask_all(given, arguments, metrics_port)
    members = next((answer.members for answer in first if answer.members), ())
    known = {answer.status.header.member_id for answer in first if answer.status is not None}
    asked = {_address(one) for one in given}
    further = [
        member.client_urls[0]
        for member in members
        if member.member_id not in known
        and member.client_urls
        and not asked & {_address(url) for url in member.client_urls}
    ]
    return Cluster(members, (*first, *_ask_all(further, arguments, metrics_port)))


def _address(endpoint: str) -> tuple[str, int]:
    found = parse(endpoint)
    return found.host, found.port


def _ask_all(
    endpoints: Sequence[str], arguments: dict[str, Any], metrics_port: int | None
) -> list[Answer]:
    with ThreadPoolExecutor(ASKED_AT_ONCE) as pool:
        return list(pool.map(_ask, endpoints, repeat(arguments), repeat(metrics_port)))


def _ask(endpoint: str, arguments: dict[str, Any], metrics_port: int | None) -> Answer:
    page = _page(endpoint, arguments["tls"], metrics_port)
    arguments = {**arguments, "endpoints": endpoint}
    try:
        with Client(**arguments, timeout_s=TIMEOUT_S) as client:
            status = client.status()
            found = _members(client)
    except ClientError as error:
        return Answer(endpoint, None, (), page, error.detail or error.text)
    return Answer(endpoint, status, found, page)


def _members(client: Client) -> tuple[Member, ...]:
    """The list as this member has it; learners do not tell it."""
    request = rpc.MemberListRequest(linearizable=False)
    try:
        found = client.session.call(methods.MEMBER_LIST, request).members
    except NOT_SUPPORTED_FOR_LEARNER:
        return ()
    return tuple(results.member(member) for member in found)


def _page(endpoint: str, tls: Tls | None, metrics_port: int | None) -> Page:
    """/metrics and /debug/vars of a client URL; empty where they cannot be read."""
    url = parse(target(endpoint, tls=tls is not None))
    if not url.scheme.startswith("http"):
        return Page()
    try:
        with closing(_connection(url.host, url.port, url.scheme, tls)) as connection:
            text, date = _get(connection, "/metrics")
            days = _days_left(connection)
            ahead_s = parsedate_to_datetime(date).timestamp() - time.time() if date else None
            variables, _ = _get(connection, "/debug/vars")
            shown = json.loads(variables).get("cmdline", ()) if variables else ()
        if not text and metrics_port is not None:
            with closing(_connection(url.host, metrics_port, "http", None)) as connection:
                text, _ = _get(connection, "/metrics")
    except (OSError, HTTPException, ValueError):
        return Page()
    return Page(Samples(text) if text else None, _texts(shown), ahead_s, days)


def _texts(found: Iterable[object]) -> tuple[str, ...]:
    return tuple(str(one) for one in found)


def _connection(host: str, port: int, scheme: str, tls: Tls | None) -> HTTPConnection:
    if scheme == "http":
        return HTTPConnection(host, port, timeout=TIMEOUT_S)
    context = ssl.create_default_context(cafile=tls.ca_file if tls else None)
    if tls is not None and tls.cert_file:
        context.load_cert_chain(tls.cert_file, tls.key_file)
    return HTTPSConnection(host, port, timeout=TIMEOUT_S, context=context)


def _get(connection: HTTPConnection, path: str) -> tuple[str, str]:
    """(body, the server's date) of a page; an empty body for anything but 200."""
    connection.request("GET", path)
    answer = connection.getresponse()
    body = answer.read(PAGE_BYTES_MAX).decode("utf-8", "replace")
    return body if answer.status == 200 else "", answer.getheader("Date") or ""


def _days_left(connection: HTTPConnection) -> float | None:
    if not isinstance(connection.sock, ssl.SSLSocket):
        return None
    end = (connection.sock.getpeercert() or {}).get("notAfter")
    return (ssl.cert_time_to_seconds(end) - time.time()) / DAY_S if isinstance(end, str) else None
