"""An ephemeral key, which lives as long as its owner's session."""

from __future__ import annotations

from enum import Enum
from functools import partial
from typing import TYPE_CHECKING

from corum.client._async.runtime import graced
from corum.client.deadline import Deadline
from corum.client.errors import ClientError
from corum.client.requests import delete, mod_revision, put, to_bytes

if TYPE_CHECKING:
    from corum.client.requests import Bytes
    from corum.recipes._async.session import AsyncSession

State = Enum("State", ("NEW", "ANNOUNCED", "WITHDRAWN"))


class AsyncPresence:
    """One key under a session's lease. Use it as a context manager, or `announce` and `withdraw`.

    Guarantees: the key is deleted when the session ends, unless another process has taken it over.
    The later of two announcements wins, so a restarted process need not wait until its predecessor
    has expired; and the predecessor's `withdraw` does not touch it.
    """

    def __init__(self, session: AsyncSession, key: Bytes, content: Bytes = b"") -> None:
        self.session = session
        self.key = to_bytes(key)
        self._content = to_bytes(content)
        self._state = State.NEW

    async def __aenter__(self) -> AsyncPresence:
        await self.announce()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.withdraw()

    async def announce(self, content: Bytes | None = None) -> None:
        """Create or update the key. Raises SessionExpired."""
        if content is not None:
            self._content = to_bytes(content)
        self.session.check()
        earlier, self._state = self._state, State.ANNOUNCED
        try:
            await graced(self._put)
        except BaseException as error:
            self._state = earlier
            if earlier is not State.ANNOUNCED and not isinstance(error, ClientError):
                await self.session.tenure.undo(self.key, self._repair, is_hurried=True)
            raise

    async def withdraw(self) -> None:
        """Delete the key if it is still attached to this session's lease.

        In an outage, the deletion goes on in the background.
        """
        self._state = State.WITHDRAWN
        await self.session.tenure.undo(self.key, self._repair)

    async def _resume(self, session: AsyncSession) -> None:
        """Continue in another session with the latest content, unless the key was withdrawn."""
        self.session = session
        if self._state is not State.WITHDRAWN:
            await self.announce()

    async def _put(self) -> None:
        tenure, sent = self.session.tenure, None
        while sent != self._content:  # a put of another thread may have overtaken this one
            sent = self._content
            store = partial(tenure.client.txn, [], [put(self.key, sent, lease=tenure.lease)])
            await tenure.write(self.key, self._repair, store, Deadline(None))

    async def _repair(self, timeout_s: float | None) -> None:
        client, lease_id = self.session.client, self.session.lease_id
        found = await client.get(self.key, timeout_s=timeout_s)
        if found is None or found.lease != lease_id:
            return
        # With this condition, a request that is applied late cannot undo a later announcement.
        unchanged = [mod_revision(self.key) == found.mod_revision]
        if self._state is not State.ANNOUNCED:
            await client.txn(unchanged, [delete(self.key)], timeout_s=timeout_s)
        elif found.value != self._content:
            renewed = put(self.key, self._content, lease=lease_id)
            await client.txn(unchanged, [renewed], timeout_s=timeout_s)
