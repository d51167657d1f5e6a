"""The client: keys, transactions, watches, leases, members, maintenance, authentication.

Every method may raise the exceptions of `corum.client.errors` and takes `timeout_s`, the time limit
for the whole call including retries. It defaults to the client's timeout; None means no limit.
"""

from __future__ import annotations

from time import monotonic_ns
from typing import TYPE_CHECKING, Any, BinaryIO, Literal, Self, Unpack

from corum.client import methods, requests, results
from corum.client._async.downloads import PAGE_KEYS, Download, pages
from corum.client._async.leases import AsyncLease
from corum.client._async.runtime import enterable
from corum.client._async.session import Session
from corum.client._async.users import AsyncUsers
from corum.client._async.watch import AsyncWatch
from corum.client.errors import ClientError
from corum.client.options import (
    DEFAULT,
    DEFAULT_ENDPOINT,
    DIAL_TIMEOUT_S,
    RECV_MAX_BYTES,
    TIMEOUT_S,
    Options,
    Tls,
)
from corum.client.watch_state import WatchState
from corum.errors import NOT_LEADER
from corum.pb import rpc

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterable, Sequence

    from corum.client.options import Changes
    from corum.client.requests import Bytes, Condition, Operation, RangeOptions
    from corum.client.results import (
        DeleteResult,
        KeyValue,
        Member,
        PutResult,
        RangeResult,
        Status,
        TimeToLive,
        TxnResult,
    )

KEEPALIVE_S = 10.0  # a dead connection is detected within this plus six seconds


DowngradeAction = Literal["validate", "enable", "cancel"]
DOWNGRADE_ACTIONS = {"validate": 0, "enable": 1, "cancel": 2}


class AsyncClient:
    """A client of an etcd cluster. Close it, or use it as a context manager.

    endpoints: "host:port" or URLs, as a list or separated by commas; when one fails, the next one
    is used. user, password: used to fetch a token, which is replaced when the server rejects it.
    token: a JWT that was issued elsewhere. tls: applies to endpoints with "https://" or without a
    scheme. For the other arguments see `Options`.

    A failed call is retried only if it cannot take effect twice: reads, and writes that were
    certainly not sent. Any other write raises `Unavailable` or `DeadlineExceeded`; it may or may
    not have been applied.
    """

    def __init__(
        self,
        endpoints: str | Sequence[str] = DEFAULT_ENDPOINT,
        *,
        user: str | None = None,
        password: str | None = None,
        token: str | None = None,
        tls: Tls | None = None,
        timeout_s: float | None = TIMEOUT_S,
        dial_timeout_s: float = DIAL_TIMEOUT_S,
        keepalive_s: float = KEEPALIVE_S,
        keepalive_timeout_s: float = 6,
        recv_max_bytes: int = RECV_MAX_BYTES,
        prefer_leader: bool = False,
    ) -> None:
        self._options = Options(
            endpoints,
            user=user,
            password=password,
            token=token,
            tls=tls,
            timeout_s=timeout_s,
            dial_timeout_s=dial_timeout_s,
            keepalive_s=keepalive_s,
            keepalive_timeout_s=keepalive_timeout_s,
            recv_max_bytes=recv_max_bytes,
            prefer_leader=prefer_leader,
        )
        self.session = Session(self._options)
        self.auth = AsyncUsers(self.session)

    @classmethod
    def from_options(cls, options: Options) -> Self:
        return cls(**options.arguments())

    @classmethod
    def from_environment(cls, **changes: Unpack[Changes]) -> Self:
        """Connect as etcdctl would with the `ETCDCTL_*` variables. Arguments take precedence."""
        return cls.from_options(Options.from_environment().replace(**changes))

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle the options only, so that a `multiprocessing` child gets its own client."""
        return type(self).from_options, (self._options,)

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def aclose(self) -> None:
        """Close the client, cancelling all calls, watches and lease renewals."""
        await self.session.aclose()

    @property
    def endpoints(self) -> tuple[str, ...]:
        return self.session.endpoints

    # Keys ------------------------------------------------------------------------------------

    async def get(
        self,
        key: Bytes,
        *,
        revision: int = 0,
        serializable: bool = False,
        timeout_s: float | None = DEFAULT,
    ) -> KeyValue | None:
        """Return the key with its value, or None if it does not exist.

        serializable: the member answers from its own data, which may be old.
        """
        request = requests.one_key_bytes(key, revision, serializable=serializable)
        answer = await self.session.call_bytes(methods.RANGE, request, timeout_s)
        return results.decoded_pair(answer)

    async def range(
        self,
        key: Bytes,
        end: Bytes | None = None,
        *,
        timeout_s: float | None = DEFAULT,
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
        timeout_s: float | None = DEFAULT,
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
        lease: int | AsyncLease = 0,
        prev_kv: bool = False,
        ignore_value: bool = False,
        ignore_lease: bool = False,
        timeout_s: float | None = DEFAULT,
    ) -> PutResult:
        """Store a value. `ignore_value` and `ignore_lease` keep the value or lease of the key."""
        request = requests.put_bytes(
            key,
            value,
            lease=lease.lease_id if isinstance(lease, AsyncLease) else lease,
            prev_kv=prev_kv,
            ignore_value=ignore_value,
            ignore_lease=ignore_lease,
        )
        return results.PutResult(await self.session.call_bytes(methods.PUT, request, timeout_s))

    async def delete(
        self,
        key: Bytes,
        end: Bytes | None = None,
        *,
        prefix: bool = False,
        from_key: bool = False,
        prev_kv: bool = False,
        timeout_s: float | None = DEFAULT,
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
        timeout_s: float | None = DEFAULT,
    ) -> TxnResult:
        """Run `success` if all conditions hold, else `failure`, as one change (see `requests`)."""
        request = requests.txn_request(compare, success, failure)
        method = methods.TXN_READ_ONLY if requests.is_read_only(request) else methods.TXN
        return results.txn_result(await self.session.call(method, request, timeout_s=timeout_s))

    async def compact(
        self, revision: int, *, physical: bool = False, timeout_s: float | None = DEFAULT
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
        """Return a watch of all changes from `revision` on (0: from when the watch begins).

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
        return AsyncWatch(self.session, WatchState(request))

    # Leases ----------------------------------------------------------------------------------

    @enterable
    async def lease(
        self, ttl_s: int, *, lease_id: int = 0, timeout_s: float | None = DEFAULT
    ) -> AsyncLease:
        """Grant a lease. As a context manager, the lease is kept alive until the block ends."""
        request = rpc.LeaseGrantRequest(TTL=ttl_s, ID=lease_id)
        sent_ns = monotonic_ns()
        response = await self.session.call(methods.LEASE_GRANT, request, timeout_s=timeout_s)
        lease = AsyncLease(self.session, response.ID, response.TTL)
        lease.clock.renewed(response.TTL, sent_ns)
        if lease.clock.wait_ns(monotonic_ns()) == 0:  # a slow call has used up much of the TTL
            try:
                await lease.renew(timeout_s)
            except ClientError:
                pass  # the grant has succeeded, and `lost` tells whether the lease has ended
        return lease

    async def renew(self, lease_id: int, *, timeout_s: float | None = DEFAULT) -> int:
        """Renew a lease once, whichever client granted it. Returns the remaining seconds. Raises
        NotFound if the lease is gone."""
        return await AsyncLease(self.session, lease_id, 0).renew(timeout_s)

    @enterable
    async def keep_alive(self, lease_id: int, *, timeout_s: float | None = DEFAULT) -> AsyncLease:
        """Take over a lease that was granted elsewhere: renew it in the background from now on.

        Raises NotFound when it is gone.
        """
        lease = AsyncLease(self.session, lease_id, 0)
        await lease.renew(timeout_s)
        lease.keep_alive()
        return lease

    async def revoke(self, lease_id: int, *, timeout_s: float | None = DEFAULT) -> None:
        request = rpc.LeaseRevokeRequest(ID=lease_id)
        await self.session.call(methods.LEASE_REVOKE, request, timeout_s=timeout_s)

    async def time_to_live(
        self, lease_id: int, *, keys: bool = False, timeout_s: float | None = DEFAULT
    ) -> TimeToLive:
        request = rpc.LeaseTimeToLiveRequest(ID=lease_id, keys=keys)
        found = await self.session.call(methods.LEASE_TIME_TO_LIVE, request, timeout_s=timeout_s)
        return results.TimeToLive(found.ID, found.TTL, found.grantedTTL, tuple(found.keys))

    async def leases(self, *, timeout_s: float | None = DEFAULT) -> list[int]:
        """Return the ids of all leases, sorted by expiry time."""
        request = rpc.LeaseLeasesRequest()
        response = await self.session.call(methods.LEASE_LEASES, request, timeout_s=timeout_s)
        return [lease.ID for lease in response.leases]

    # Members ---------------------------------------------------------------------------------

    async def members(self, *, timeout_s: float | None = DEFAULT) -> list[Member]:
        request = rpc.MemberListRequest(linearizable=True)
        response = await self.session.call(methods.MEMBER_LIST, request, timeout_s=timeout_s)
        return [results.member(member) for member in response.members]

    async def add_member(
        self,
        peer_urls: Sequence[str],
        *,
        learner: bool = False,
        timeout_s: float | None = DEFAULT,
    ) -> Member:
        request = rpc.MemberAddRequest(peerURLs=peer_urls, isLearner=learner)
        response = await self.session.call(methods.MEMBER_ADD, request, timeout_s=timeout_s)
        return results.member(response.member)

    async def remove_member(self, member_id: int, *, timeout_s: float | None = DEFAULT) -> None:
        request = rpc.MemberRemoveRequest(ID=member_id)
        await self.session.call(methods.MEMBER_REMOVE, request, timeout_s=timeout_s)

    async def update_member(
        self, member_id: int, peer_urls: Sequence[str], *, timeout_s: float | None = DEFAULT
    ) -> None:
        request = rpc.MemberUpdateRequest(ID=member_id, peerURLs=peer_urls)
        await self.session.call(methods.MEMBER_UPDATE, request, timeout_s=timeout_s)

    async def promote_member(self, member_id: int, *, timeout_s: float | None = DEFAULT) -> None:
        request = rpc.MemberPromoteRequest(ID=member_id)
        await self.session.call(methods.MEMBER_PROMOTE, request, timeout_s=timeout_s)

    async def move_leader(self, member_id: int, *, timeout_s: float | None = DEFAULT) -> None:
        """Make another member the leader.

        Only the leader accepts this request, so the client looks for it among the endpoints.
        """
        request = rpc.MoveLeaderRequest(targetID=member_id)
        try:
            await self.session.call(methods.MOVE_LEADER, request, timeout_s=timeout_s)
        except NOT_LEADER:
            if not await self.session.find_leader():
                raise
            await self.session.call(methods.MOVE_LEADER, request, timeout_s=timeout_s)

    async def sync_endpoints(self, *, timeout_s: float | None = DEFAULT) -> tuple[str, ...]:
        """Use the client URLs of all members as endpoints, too, and return all endpoints.

        URLs of members that have left the cluster are dropped; those given at first are kept.
        """
        members = await self.members(timeout_s=timeout_s)
        self.session.learn([url for member in members for url in member.client_urls])
        return self.session.endpoints

    # Maintenance -----------------------------------------------------------------------------

    async def status(self, *, timeout_s: float | None = DEFAULT) -> Status:
        """Return the status of the member that answers.

        To ask a certain member, make a client with only its endpoint.
        """
        request = rpc.StatusRequest()
        return results.status(await self.session.call(methods.STATUS, request, timeout_s=timeout_s))

    async def hash_kv(self, revision: int = 0, *, timeout_s: float | None = DEFAULT) -> int:
        """Return the hash of the history up to `revision`, which is equal on all members."""
        request = rpc.HashKVRequest(revision=revision)
        return (await self.session.call(methods.HASH_KV, request, timeout_s=timeout_s)).hash

    async def defragment(self, *, timeout_s: float | None = None) -> None:
        """Release the free space in the member's database file to the file system.

        Not needed to reuse the space for new keys.
        """
        request = rpc.DefragmentRequest()
        await self.session.call(methods.DEFRAGMENT, request, timeout_s=timeout_s)

    async def hash(self, *, timeout_s: float | None = DEFAULT) -> int:
        """Return the hash of the member's whole database, which may differ between members."""
        return (await self.session.call(methods.HASH, rpc.HashRequest(), timeout_s=timeout_s)).hash

    async def downgrade(
        self, action: DowngradeAction, version: str = "", *, timeout_s: float | None = DEFAULT
    ) -> str:
        """Validate or enable a downgrade to `version` ("3.6"), or cancel it.

        Returns the cluster's version.
        """
        request = rpc.DowngradeRequest(action=DOWNGRADE_ACTIONS[action], version=version)
        return (await self.session.call(methods.DOWNGRADE, request, timeout_s=timeout_s)).version

    async def alarms(self, *, timeout_s: float | None = DEFAULT) -> list[tuple[int, str]]:
        """Return (member id, "NOSPACE" or "CORRUPT") for every alarm that is on."""
        response = await self.session.call(methods.ALARM, rpc.AlarmRequest(), timeout_s=timeout_s)
        return [(alarm.memberID, rpc.AlarmType.Name(alarm.alarm)) for alarm in response.alarms]

    async def disarm(self, *, timeout_s: float | None = DEFAULT) -> None:
        """Deactivate all alarms."""
        response = await self.session.call(methods.ALARM, rpc.AlarmRequest(), timeout_s=timeout_s)
        for alarm in response.alarms:
            request = rpc.AlarmRequest(
                action=rpc.AlarmRequest.DEACTIVATE, memberID=alarm.memberID, alarm=alarm.alarm
            )
            await self.session.call(methods.ALARM, request, timeout_s=timeout_s)

    async def snapshot(self, out: BinaryIO, *, timeout_s: float | None = None) -> int:
        """Write a snapshot of the whole store to `out`, and return its size in bytes.

        The last 32 bytes are its SHA-256. timeout_s: the longest wait for the next piece.
        """
        size = 0
        async with Download(self.session, methods.SNAPSHOT, rpc.SnapshotRequest()) as download:
            async for message in download.messages(timeout_s):
                size += out.write(message.blob)
        return size
