"""The client's calls for keys, transactions, watches and leases. `client` adds the others."""

from __future__ import annotations

from contextlib import suppress
from math import ceil
from operator import index
from time import monotonic_ns
from typing import TYPE_CHECKING, Any, SupportsIndex, TypeVar, Unpack, overload

from corum.client import methods, requests, results
from corum.client._async.downloads import PAGE_KEYS, pages
from corum.client._async.leases import AsyncLease
from corum.client._async.runtime import enterable
from corum.client._async.watch import AsyncWatch
from corum.client.errors import ClientError
from corum.client.options import DEFAULT, seconds
from corum.client.watch_state import WatchState
from corum.common.values import Seconds
from corum.pb import rpc

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterable

    from corum.client._async.session import Session
    from corum.client.requests import Bytes, Condition, Operation, RangeOptions
    from corum.client.results import (
        DeleteResult,
        KeyValue,
        PutResult,
        RangeResult,
        TimeToLive,
        TxnResult,
    )

T = TypeVar("T")


class AsyncKeys:
    """The part of `AsyncClient` that locks are built on."""

    def __init__(self, session: Session) -> None:
        self.session = session

    @property
    def timeout_s(self) -> float | None:
        """The default timeout of a call."""
        return self.session.options.timeout_s

    # Keys ------------------------------------------------------------------------------------

    async def get(
        self,
        key: Bytes,
        *,
        revision: int = 0,
        serializable: bool = False,
        timeout_s: Seconds | None = DEFAULT,
    ) -> KeyValue | None:
        """Return the key with its value, or None if it does not exist.

        serializable: the member answers from its own data, which may be old.
        """
        request = requests.one_key_bytes(key, revision, serializable=serializable)
        answer = await self.session.call_bytes(methods.RANGE, request, timeout_s)
        return results.decoded_pair(answer)

    async def get_text(self, key: Bytes, *, timeout_s: Seconds | None = DEFAULT) -> str | None:
        """Return the key's value as UTF-8, or None if the key does not exist."""
        found = await self.get(key, timeout_s=timeout_s)
        return None if found is None else found.text

    @overload
    async def get_json(self, key: Bytes, *, timeout_s: Seconds | None = DEFAULT) -> Any: ...
    @overload
    async def get_json(
        self, key: Bytes, kind: type[T], *, timeout_s: Seconds | None = DEFAULT
    ) -> T | None: ...
    async def get_json(
        self, key: Bytes, kind: Any = object, *, timeout_s: Seconds | None = DEFAULT
    ) -> Any:
        """Return the key's value as with `KeyValue.json`, or None if the key does not exist."""
        found = await self.get(key, timeout_s=timeout_s)
        return None if found is None else found.json(kind)

    async def range(
        self,
        key: Bytes,
        end: Bytes | None = None,
        *,
        timeout_s: Seconds | None = DEFAULT,
        **options: Unpack[RangeOptions],
    ) -> RangeResult:
        """Return the keys in [key, end), or those selected by `prefix` or `from_key`.

        Takes the options of `requests.range_request`.
        """
        request = requests.range_request(key, end, **options).SerializeToString()
        answer = await self.session.call_bytes(methods.RANGE, request, timeout_s)
        return results.decoded_range(answer)

    async def scan(
        self,
        key: Bytes,
        end: Bytes | None = None,
        *,
        page: int = PAGE_KEYS,
        timeout_s: Seconds | None = DEFAULT,
        **options: Unpack[RangeOptions],
    ) -> AsyncIterator[KeyValue]:
        """Yield all keys of a range of any size, in key order, from a single revision.

        Pages of `page` keys are fetched on demand. `timeout_s` applies to each page and `limit` to
        the whole scan. Other sort orders are not supported, since they need all keys at once.
        """
        if options.get("sort_by", "key") != "key" or options.get("order") == "descend":
            raise ValueError("a scan goes by keys, upwards")
        request = requests.range_request(key, end, **options)
        async for found in pages(self.session, request, page, timeout_s):
            for pair in found:
                yield pair

    async def put(
        self,
        key: Bytes,
        value: Bytes = b"",
        *,
        lease: SupportsIndex | None = 0,
        ttl_s: Seconds | None = None,
        prev_kv: bool = False,
        ignore_value: bool = False,
        ignore_lease: bool = False,
        timeout_s: Seconds | None = DEFAULT,
    ) -> PutResult:
        """Store a value. `ignore_value` and `ignore_lease` keep the value or lease of the key.

        ttl_s: delete the key after this time, by a lease of its own that is not renewed.
        """
        if ttl_s is not None:
            lease = await self._own_lease(lease, ttl_s, timeout_s)
        request = requests.put_bytes(
            key,
            value,
            lease=index(lease or 0),
            prev_kv=prev_kv,
            ignore_value=ignore_value,
            ignore_lease=ignore_lease,
        )
        return results.PutResult(await self.session.call_bytes(methods.PUT, request, timeout_s))

    async def put_json(
        self,
        key: Bytes,
        value: object,
        *,
        lease: SupportsIndex | None = 0,
        ttl_s: Seconds | None = None,
        timeout_s: Seconds | None = DEFAULT,
    ) -> PutResult:
        """Store a JSON value, a dataclass or a pydantic model as JSON."""
        from corum.client.codec import to_json

        return await self.put(key, to_json(value), lease=lease, ttl_s=ttl_s, timeout_s=timeout_s)

    async def put_if_absent(
        self,
        key: Bytes,
        value: Bytes = b"",
        *,
        lease: SupportsIndex | None = 0,
        ttl_s: Seconds | None = None,
        timeout_s: Seconds | None = DEFAULT,
    ) -> bool:
        """Store a value unless the key exists. Returns whether it was stored."""
        return await self._put_if(requests.version(key) == 0, key, value, lease, ttl_s, timeout_s)

    async def replace(
        self,
        key: Bytes,
        old: Bytes,
        new: Bytes,
        *,
        lease: SupportsIndex | None = 0,
        ttl_s: Seconds | None = None,
        timeout_s: Seconds | None = DEFAULT,
    ) -> bool:
        """Store `new` if the key's value is `old`. Returns whether it was stored."""
        is_old = requests.value(key) == requests.to_bytes(old)
        return await self._put_if(is_old, key, new, lease, ttl_s, timeout_s)

    async def _put_if(
        self,
        condition: Condition,
        key: Bytes,
        value: Bytes,
        lease: SupportsIndex | None,
        ttl_s: Seconds | None,
        timeout_s: Seconds | None,
    ) -> bool:
        if ttl_s is not None:
            lease = await self._own_lease(lease, ttl_s, timeout_s)
        put = requests.put(key, value, lease=lease)
        done = await self.txn([condition], [put], timeout_s=timeout_s)
        if ttl_s is not None and not done:
            with suppress(ClientError):  # the lease expires anyway
                await self.revoke(lease or 0, timeout_s=timeout_s)
        return done.succeeded

    async def _own_lease(
        self, given: SupportsIndex | None, ttl_s: Seconds, timeout_s: Seconds | None
    ) -> AsyncLease:
        if index(given or 0):
            raise ValueError("give one of: lease, ttl_s")
        return await self.lease(ttl_s, timeout_s=timeout_s)

    async def delete(
        self,
        key: Bytes,
        end: Bytes | None = None,
        *,
        prefix: bool = False,
        from_key: bool = False,
        prev_kv: bool = False,
        timeout_s: Seconds | None = DEFAULT,
    ) -> DeleteResult:
        request = requests.delete_request(
            key, end, prefix=prefix, from_key=from_key, prev_kv=prev_kv
        )
        return results.delete_result(
            await self.session.call(methods.DELETE_RANGE, request, timeout_s=timeout_s)
        )

    async def txn(
        self,
        compare: Iterable[Condition] = (),
        success: Iterable[Operation] = (),
        failure: Iterable[Operation] = (),
        *,
        timeout_s: Seconds | None = DEFAULT,
    ) -> TxnResult:
        """Run `success` if all conditions hold, else `failure`, as one change (see `requests`)."""
        request = requests.txn_request(compare, success, failure)
        method = methods.TXN_READ_ONLY if requests.is_read_only(request) else methods.TXN
        return results.txn_result(await self.session.call(method, request, timeout_s=timeout_s))

    async def compact(
        self, revision: int, *, physical: bool = False, timeout_s: Seconds | None = DEFAULT
    ) -> None:
        """Delete the history before `revision`. With `physical`, return when the space is free."""
        request = rpc.CompactionRequest(revision=revision, physical=physical)
        await self.session.call(methods.COMPACT, request, timeout_s=timeout_s)

    def watch(
        self,
        key: Bytes,
        end: Bytes | None = None,
        *,
        prefix: bool = False,
        from_key: bool = False,
        revision: int = 0,
        prev_kv: bool = False,
        puts: bool = True,
        deletes: bool = True,
        progress: bool = False,
    ) -> AsyncWatch:
        """Return a watch of all changes from `revision` on (0: from now on).

        prev_kv: events have the previous value, too. progress: the server sends the revision of a
        quiet watch every ten minutes, so that it resumes from there after a broken connection.
        """
        begin, stop = requests.key_range(key, end, prefix=prefix, from_key=from_key)
        filters = [f for f, wanted in ((0, puts), (1, deletes)) if not wanted]
        request = rpc.WatchCreateRequest(
            key=begin,
            range_end=stop,
            start_revision=revision,
            prev_kv=prev_kv,
            filters=filters,
            progress_notify=progress,
        )  # no `fragment`: Go etcd takes quadratic time to fragment large responses
        return AsyncWatch(self.session, WatchState(request, self.session.options.namespace))

    # Leases ----------------------------------------------------------------------------------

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
