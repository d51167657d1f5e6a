"""Asks the other members about their data, with this machine's certificates."""

from __future__ import annotations

import json
from collections.abc import Container, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from corum import Client
from corum.client.errors import ClientError
from corum.client.options import Options
from corum.client.sockets import connect_error
from corum.daemon.blocking_http import ask_all
from corum.daemon.joining import Running
from corum.daemon.standing import Standing
from corum.membership.lineage import STANDING_PATH, Successor
from corum.repair.network import Network

QUORUM_PATH: Final = "/downgrade/enabled"
"""etcd answers this after a linearizable read, and needs no login for it."""
QUORUM_MS: Final = 4_000
"""A member that has just lost its leader knows that after this time, with the default timeouts."""
STOP_MS: Final = 10_000
STATUS_S: Final = 5.0


class Asking(Network):
    def copies(self, peer_urls: Sequence[str]) -> dict[str, Standing]:
        """Return what answers at each URL: also Go etcd, and corum before this route."""
        found = self.standings(peer_urls)
        rest = [url for url in peer_urls if url not in found]
        for url, answer in self.ask(rest).items() if rest else ():
            if isinstance(answer, Running):
                found[url] = self._foreign(url, answer)
        return found

    def _foreign(self, url: str, answer: Running) -> Standing:
        members = tuple(answer.members)
        me = next((one for one in members if url in one.peer_urls), None)
        standing = Standing((me and me.name) or url, "foreign", answer.cluster, members=members)
        if me is None:
            return standing
        standing = replace(standing, member=me.id)
        with suppress(ClientError, ValueError), self._client(me.client_urls) as client:
            status = client.status()
            # Its term is left out: elections raise that without adding to the log.
            return replace(standing, revision=status.header.revision, index=status.raft_index)
        return standing

    def with_quorum(self, peer_urls: Sequence[str]) -> str:
        """Return one of these URLs whose member has a quorum, or ""."""
        answers = ask_all(peer_urls, QUORUM_PATH, QUORUM_MS, self._dial_tls, self._local_address)
        return next((url for url, answer in answers if answer.status == 200), "")

    def led_endpoint(self, ignored_clusters: Container[int]) -> str:
        """Return one of the user's client endpoints whose member has a leader, or ""."""
        for endpoint in (one for one in self.given if not connect_error(one)):
            with suppress(ClientError), self._client([endpoint]) as client:
                status = client.status()
                if status.leader and status.header.cluster_id not in ignored_clusters:
                    return endpoint
        return ""

    def stop(self, url: str, member: Standing, successor: Successor) -> bool:
        """Ask a member to give way, and return whether it has agreed."""
        body = json.dumps({**successor.to_json(), "index": member.index}).encode()
        tls, address = self._dial_tls, self._local_address
        answers = ask_all([url], STANDING_PATH, STOP_MS, tls, address, body=body, verb="POST")
        return any(answer.status == 204 for _, answer in answers)

    def download(self, member: Standing, path: Path) -> None:
        """Save a running member's snapshot. Raises ClientError, ValueError, OSError."""
        urls = [url for one in member.members if one.id == member.member for url in one.client_urls]
        with self._client(urls) as client:
            if client.status().header.member_id != member.member:
                raise ValueError(f"another member answers at {','.join(urls)}")
            client.snapshot(path, timeout_s=300)

    def _client(self, urls: Sequence[str]) -> Client:
        options: Options = self._options.replace(endpoints=list(urls), timeout_s=STATUS_S)
        return Client.from_options(options)

    @property
    def _local_address(self) -> str | None:
        return self._settings.local_address
