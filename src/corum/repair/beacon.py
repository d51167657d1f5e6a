"""Lets a member announce on its peer URLs, with its peer TLS, that it has no data.

A member that does not answer may be down and still have data, so only this announcement proves that
a cluster is new. The functions below draw conclusions from the others' answers.
"""

from __future__ import annotations

import secrets
import threading
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Final, Literal

from corum import _transport
from corum.common.values import value
from corum.config import Config
from corum.daemon.blocking_http import Answer, ask_all
from corum.daemon.joining import CLUSTER_ID, Running, parse_members
from corum.daemon.listeners import listen_all
from corum.daemon.standing import ASK_MS
from corum.daemon.tls import PortTls
from corum.membership.lineage import STANDING_PATH

HEADER: Final = "x-corum-waiting"
POLL_MS: Final = 50
LISTEN_S: Final = 3.0
"""How long to listen, before a founding, for surviving members that the flags do not list."""
CALLERS_MAX: Final = 16
SILENT_S: Final = 10.0
"""A caller that has been silent for this long has stopped."""

State = Literal["new", "agreed", "joining"]
"""A member is "new" if it has no data, "agreed" once it has seen that no member has data, and
"joining" if it knows that a cluster exists.
"""


@value
class Waiting:
    """The answer of a beacon."""

    state: str
    cluster: str
    """The id, in hex, of the cluster that its flags would bootstrap."""
    process: str
    offer: str = ""
    """See `Founding.offer`."""


Answers = Mapping[str, Running | Waiting]


class Beacon:
    """Answers 503 with its state on the peer and metrics URLs, and 200 to liveness probes."""

    def __init__(
        self,
        config: Config,
        client_tls: PortTls | None,
        peer_tls: PortTls | None,
        announcement: Callable[[], tuple[State, int, str]],
        standing: str = "",
    ) -> None:
        """Start listening. Raises OSError.

        `announcement` returns state, cluster id and offer. `standing` is for `corum recover`.
        """
        self._standing = standing.encode()
        self.process = secrets.token_hex(8)
        self._called_s: dict[str, float] = {}
        self._started_s = time.monotonic()
        self._announcement = announcement
        self._closed = threading.Event()
        self._transport = transport = _transport.Transport()
        metrics_tls = client_tls and client_tls.server(ask_clients=False)
        listen = partial(listen_all, transport, grpc=False)
        peers = listen(config.listen_peer_urls, peer_tls and peer_tls.server())
        self._peer_listeners = {listener.id for listener in peers}
        self._listeners = [*peers, *listen(config.listen_metrics_urls, metrics_tls)]
        self._thread = threading.Thread(target=self._serve, name="beacon", daemon=True)
        self._thread.start()

    @property
    def callers(self) -> tuple[str, ...]:
        """The peer URLs of the members that have sent Raft requests."""
        return tuple(self._called_s)

    def still_calls(self, caller: str) -> bool:
        return time.monotonic() < self._called_s.get(caller, 0) + SILENT_S

    def has_listened(self) -> bool:
        """Whether a running member would have called by now."""
        return time.monotonic() >= self._started_s + LISTEN_S

    def close(self) -> None:
        self._closed.set()
        self._thread.join()
        self._transport.close()

    def _serve(self) -> None:
        while not self._closed.is_set():
            for event in self._transport.poll(POLL_MS, 64):
                if event[0] == _transport.HTTP:
                    _, call, listener, verb, target, headers, *_ = event
                    is_peer = listener in self._peer_listeners
                    reply = self._answer(verb, target, dict(headers), is_peer=is_peer)
                    self._transport.http_reply(call, *reply)

    def _answer(
        self, verb: str, target: str, headers: dict[str, str], *, is_peer: bool
    ) -> tuple[int, list[tuple[str, str]], bytes]:
        """Return the status, the headers and the body. The metrics port asks for no certificate."""
        if is_peer and (verb, target) == ("GET", STANDING_PATH):
            return 200, [], self._standing
        if is_peer and target.startswith("/raft") and CLUSTER_ID in headers:
            caller = headers.get("x-peerurls") or "an unknown address"
            others = [pair for pair in self._called_s.items() if pair[0] != caller]
            self._called_s = dict([(caller, time.monotonic()), *others][:CALLERS_MAX])
        state, cluster, offer = self._announcement()
        fields = [(HEADER, f"{state} {cluster:x} {self.process} {offer}".rstrip())]
        status = 200 if target.startswith("/livez") else 503
        return status, fields, b"this member waits to join a cluster\n"


def ask_peers(
    urls: Sequence[str], tls: _transport.ClientTls | None, local_address: str | None
) -> dict[str, Running | Waiting]:
    """Return the answers of those peer URLs at which a member or a beacon listens."""
    answers = ask_all(urls, "/members", ASK_MS, tls, local_address)
    return {url: found for url, answer in answers if (found := _decode(answer))}


def _decode(answer: Answer) -> Running | Waiting | None:
    if HEADER not in answer.headers:
        return parse_members(answer)
    words = answer.headers[HEADER].split()
    return Waiting(*words[:4]) if len(words) >= 3 else None


def running(answers: Answers) -> dict[str, Running]:
    return {url: answer for url, answer in answers.items() if isinstance(answer, Running)}


def is_void(answers: Answers, cluster: int, member: int) -> bool:
    """Whether running members show that this id was removed, or has already run with data."""
    lists = [one.members for one in running(answers).values() if one.cluster == cluster]
    known = [one for members in lists for one in members]
    listed = [one for one in known if one.id == member]
    return any(one.client_urls for one in listed) if listed else bool(known)


def has_run(answers: Answers, urls: Collection[str]) -> bool:
    """Whether running members show that a member has served at one of these peer URLs."""
    listed = [member for one in running(answers).values() for member in one.members]
    return any(member.client_urls and set(member.peer_urls) & set(urls) for member in listed)


def is_left_out(answers: Answers, urls: Collection[str]) -> bool:
    """Whether a member runs at its URL in a cluster that has no member at these peer URLs."""
    for url, answer in running(answers).items():
        listed = {one for member in answer.members for one in member.peer_urls}
        if url in listed and listed.isdisjoint(urls):
            return True
    return False


def majority_runs(answers: Answers) -> bool:
    """Whether most voters of a cluster answer as members of it."""
    found = running(answers)
    for answer in found.values():
        urls = {url for url, other in found.items() if other.cluster == answer.cluster}
        voters = [member for member in answer.members if not member.is_learner]
        if 2 * sum(not urls.isdisjoint(member.peer_urls) for member in voters) > len(voters):
            return True
    return False
