"""The client's calls for leases. `keys` and `client` add the others."""

from __future__ import annotations

from math import ceil
from operator import index
from time import monotonic_ns
from typing import TYPE_CHECKING, SupportsIndex

from corum.client import methods, results
from corum.client._async.leases import AsyncLease
from corum.client._async.runtime import enterable
from corum.client.errors import ClientError
from corum.client.options import DEFAULT, seconds
from corum.common.values import Seconds
from corum.pb import rpc

if TYPE_CHECKING:
    from corum.client._async.session import Session
    from corum.client.results import TimeToLive


class AsyncLeaseCalls:
    """The part of `AsyncClient` that grants, renews and revokes leases."""

    def __init__(self, session: Session) -> None:
        self.session = session

    @property
    def timeout_s(self) -> float | None:
        """The default timeout of a call."""
        return self.session.options.timeout_s

    @enterable
    async def lease(
        self, ttl_s: Seconds, *, lease_id: int = 0, timeout_s: Seconds | None = DEFAULT
    ) -> AsyncLease:
        """Grant a lease. As a context manager, the lease is kept alive until the block ends.

        The TTL is rounded up to whole seconds.
        """
        request = rpc.LeaseGrantRequest(TTL=ceil(seconds(ttl_s)), ID=lease_id)
        sent_ns = monotonic_ns()
        response = await self.session.call(methods.LEASE_GRANT, request, timeout_s=timeout_s)
        lease = AsyncLease(self.session, response.ID, response.TTL, sent_ns)
        if lease.clock.wait_ns(monotonic_ns()) == 0:  # a slow call has used up much of the TTL
            try:
                await lease.renew(timeout_s)
            except ClientError:
                pass  # the grant has succeeded, and `lost` tells whether the lease has ended
        return lease

    async def renew(self, lease_id: SupportsIndex, *, timeout_s: Seconds | None = DEFAULT) -> int:
        """Renew a lease once, whichever client granted it. Returns the remaining seconds. Raises
        NotFound if the lease is gone."""
        return await AsyncLease(self.session, index(lease_id), 0).renew(timeout_s)

    @enterable
    async def keep_alive(
        self, lease_id: SupportsIndex, *, timeout_s: Seconds | None = DEFAULT
    ) -> AsyncLease:
        """Take over a lease that was granted elsewhere: renew it in the background from now on.

        Raises NotFound when it is gone.
        """
        lease = AsyncLease(self.session, index(lease_id), 0)
        await lease.renew(timeout_s)
        lease.keep_alive()
        return lease

    async def revoke(self, lease_id: SupportsIndex, *, timeout_s: Seconds | None = DEFAULT) -> None:
        request = rpc.LeaseRevokeRequest(ID=index(lease_id))
        await self.session.call(methods.LEASE_REVOKE, request, timeout_s=timeout_s)

    async def time_to_live(
        self, lease_id: SupportsIndex, *, keys: bool = False, timeout_s: Seconds | None = DEFAULT
    ) -> TimeToLive:
        request = rpc.LeaseTimeToLiveRequest(ID=index(lease_id), keys=keys)
        found = await self.session.call(methods.LEASE_TIME_TO_LIVE, request, timeout_s=timeout_s)
        return results.TimeToLive(found.ID, found.TTL, found.grantedTTL, tuple(found.keys))

    async def leases(self, *, timeout_s: Seconds | None = DEFAULT) -> list[int]:
        """Return the ids of all leases, sorted by expiry time."""
        request = rpc.LeaseLeasesRequest()
        response = await self.session.call(methods.LEASE_LEASES, request, timeout_s=timeout_s)
        return [lease.ID for lease in response.leases]
