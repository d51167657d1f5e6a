"""Writes metadata to etcd, and waits until the local copy shows the change."""

from __future__ import annotations

import asyncio
import contextlib
import json
from typing import TYPE_CHECKING, Any, Final

from corum.apps.metadata.edits import keys_of
from corum.apps.metadata.state import OWN
from corum.client.requests import delete, put
from corum.client.results import DeleteResult, PutResult

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from corum import AsyncClient
    from corum.apps.metadata.edits import PathRule
    from corum.apps.metadata.state import State
    from corum.client.requests import Operation

OPERATIONS_MAX: Final = 128
"""etcd's limit on operations per transaction. Larger changes are not atomic."""
SEEN_S: Final = 2.0
"""How long a writer waits for its change to reach the local copy."""


class Writer:
    """Writes below the roots of a `State`. Methods raise ClientError."""

    def __init__(self, client: AsyncClient, state: State) -> None:
        self._client = client
        self._state = state

    async def put(self, what: str, parts: Sequence[str], document: Any, *, replace: bool) -> None:
        """Merge JSON into a path of the data or the mapping, or replace the value there."""
        path = "/".join([self._state.roots[what], *parts])
        values = {key.encode(): text for key, text in keys_of(document, path).items() if key}
        gone: list[bytes] = []
        if replace:
            there = [kv.key async for kv in self._client.scan(f"{path}/", prefix=True)]
            gone = [key for key in there if key not in values]
            if what == "data":
                gone = [key for key in gone if not key.startswith(OWN.encode())]
        puts = [put(key, text) for key, text in values.items()]
        await self._write(what, [*map(delete, gone), *puts])

    async def delete(self, what: str, parts: Sequence[str]) -> None:
        """Delete a path and everything below it."""
        path = "/".join([self._state.roots[what], *parts])
        if path:
            await self._write(what, [delete(path), delete(f"{path}/", prefix=True)])
        else:  # delete all keys except Metad's internal ones
            await self._write(what, [delete("/", OWN), delete(f"{OWN[:-1]}0", "0")])

    async def put_rules(self, rules: Mapping[str, Sequence[PathRule]]) -> None:
        """Replace the rules of each given host."""
        root = self._state.roots["rule"]
        document = {host: json.dumps([rule._asdict() for rule in rules[host]]) for host in rules}
        await self._write("rule", [put(f"{root}/{host}", text) for host, text in document.items()])

    async def _write(self, what: str, operations: Sequence[Operation]) -> None:
        revision = 0
        for at in range(0, len(operations), OPERATIONS_MAX):
            done = await self._client.txn([], operations[at : at + OPERATIONS_MAX])
            for one in done.results:
                if isinstance(one, PutResult) or (isinstance(one, DeleteResult) and one.deleted):
                    revision = done.header.revision
        follower = self._state.followers[what]
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(SEEN_S):
                while follower.revision < revision:
                    await self._state.change([what])
