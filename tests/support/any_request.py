"""Generates random requests from a seed, and makes two servers' responses comparable."""

import random
from collections.abc import Iterator
from typing import Any

from google.protobuf.message import Message

from corum.pb import rpc
from support import differences
from support.rpc import Refused

KEYS = [b"a", b"ab", b"b", b"c", b"c\0", b"d" * 600, b"e"]
ENDS = [b"", b"", b"\0", b"b", b"c", b"d", b"f"]
INT64 = -(2**63), 2**63 - 1
CHOSEN_LEASES = [7, 8, 9, -5, INT64[1]]

KEYS_ONLY = "leases of keys alone"
assert KEYS_ONLY in differences.known(), f"{KEYS_ONLY!r} is no difference any more"


class Requests:
    """Generates requests. The caller keeps `revision` at the server's newest revision."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.revision = 1
        self._deletes_to_the_end = True
        """Within the present transaction; otherwise its puts may keep values. Both together can end
        Go etcd ("kept values" in differences.md)."""

    def any(self) -> Message:
        """Any request whose response can be compared."""
        number = self.rng.random()
        if number < 0.85:
            return self.of_keys()
        if number < 0.94:
            return self._of_leases()
        return self._of_members() if number < 0.97 else self._of_upkeep()

    # ---- keys

    def of_keys(self) -> Message:
        """Requests that a store can answer alone."""
        number = self.rng.random()
        if number < 0.3:
            return self.put()
        if number < 0.4:
            return self.delete()
        if number < 0.6:
            return self.txn()
        if number < 0.9:
            return self.range()
        if number < 0.92:
            revision = self.revision - self.rng.randrange(-1, 9)
            return rpc.CompactionRequest(revision=revision, physical=True)
        back = self.rng.choice([*range(-1, 9), 40, 90, self.revision + 1])
        return rpc.HashKVRequest(revision=self.revision - back)

    def range(self) -> Message:
        rng = self.rng
        request = rpc.RangeRequest(key=rng.choice([*KEYS, b"\0"]), range_end=rng.choice(ENDS))
        if rng.random() < 0.5:
            request.limit = rng.randrange(-1, 5)
        if rng.random() < 0.5:
            near = self.revision + rng.randrange(-9, 2)
            request.revision = rng.choice([near] * 20 + [-1, *INT64])
        if rng.random() < 0.3:
            request.sort_order = rng.choice([0, 1, 2] * 9 + [3, -1])
        if rng.random() < 0.3:
            # Several keys may have the same target; a limit must not cut between two of them.
            request.sort_target = rng.choice([0, 1, 2, 3, 4] * 9 + [5])
            if request.sort_target:
                request.limit = 0
        request.serializable = rng.random() < 0.2
        request.keys_only = rng.random() < 0.2
        request.count_only = rng.random() < 0.2
        for name in ("min_mod", "max_mod", "min_create", "max_create"):
            if rng.random() < 0.1:
                setattr(request, f"{name}_revision", max(self.revision + rng.randrange(-9, 3), 0))
        return request

    def put(self) -> Message:
        rng = self.rng
        request = rpc.PutRequest(key=rng.choice(KEYS), value=rng.randbytes(rng.randrange(4)))
        request.lease = rng.choice([0] * 9 + [*CHOSEN_LEASES, 99])
        request.prev_kv = rng.random() < 0.5
        if rng.random() < 0.1:
            request.ignore_value = True
            request.value = rng.choice([b"", b"", b"x"])
        if rng.random() < 0.1:
            request.ignore_lease = True
            request.lease = rng.choice([0, 0, 7])
        if rng.random() < 0.02:
            request.key = b""
        return request

    def delete(self) -> Message:
        rng = self.rng
        key, end = rng.choice(KEYS), rng.choice(ENDS)
        return rpc.DeleteRangeRequest(key=key, range_end=end, prev_kv=rng.random() < 0.5)

    def txn(self, depth: int = 0) -> Message:
        """Return a transaction, sometimes at the limit of operations."""
        rng = self.rng
        request = rpc.TxnRequest(compare=[self._compare() for _ in range(rng.randrange(3))])
        if depth == 0:
            self._deletes_to_the_end = rng.random() < 0.5
        for ops in (request.success, request.failure):
            ops.extend(self._op(depth) for _ in range(rng.randrange(4 - depth)))
        if depth == 0 and rng.random() < 0.01:
            del request.success[:]
            for number in range(rng.choice([128, 129])):
                request.success.add().request_put.key = b"many%d" % number
        return request

    def _compare(self) -> Message:
        rng = self.rng
        request = rpc.Compare(key=rng.choice(KEYS), result=rng.choice([0, 1, 2, 3] * 9 + [9]))
        if rng.random() < 0.3:
            request.range_end = rng.choice(ENDS)
        request.target = rng.choice([0, 1, 2, 3, 4] * 9 + [99])
        union = request.target if rng.random() < 0.95 else rng.randrange(5)  # or another lease
        if union == 3:
            request.value = rng.randbytes(rng.randrange(2))
        elif union < 5:
            name = ("version", "create_revision", "mod_revision", "", "lease")[union]
            setattr(request, name, rng.choice([0, 1, 2, self.revision, self.revision // 2]))
        return request

    def _op(self, depth: int) -> Message:
        number = self.rng.random()
        if number < 0.3:
            return rpc.RequestOp(request_range=self.range())
        if number < 0.7:
            put = self.put()
            if self._deletes_to_the_end:
                put.ignore_value = put.ignore_lease = False
            return rpc.RequestOp(request_put=put)
        if number < 0.85:
            delete = self.delete()
            if delete.range_end == b"\0" and not self._deletes_to_the_end:
                delete.range_end = b"e"
            return rpc.RequestOp(request_delete_range=delete)
        if number < 0.99 and depth < 3:
            return rpc.RequestOp(request_txn=self.txn(depth + 1))
        return rpc.RequestOp()

    # ---- the rest

    def _of_leases(self) -> Message:
        rng = self.rng
        lease = rng.choice([*CHOSEN_LEASES, 0, 99])
        ttl_s = rng.choice([600, 900, 9_000_000_000, 9_000_000_001, INT64[1]])
        return rng.choice(
            [
                rpc.LeaseGrantRequest(ID=rng.choice(CHOSEN_LEASES), TTL=ttl_s),
                rpc.LeaseRevokeRequest(ID=lease),
                rpc.LeaseTimeToLiveRequest(ID=lease, keys=rng.random() < 0.5),
                rpc.LeaseLeasesRequest(),
            ]
        )

    def _of_members(self) -> Message:
        """Return a request about members that changes nothing: it names id 0, which none has.

        Go etcd drops a change that follows another too soon, so real changes cannot be compared.
        """
        rng = self.rng
        urls = rng.choice([["http://127.0.0.1:3"], ["nonsense"], []])
        return rng.choice(
            [
                rpc.MemberListRequest(linearizable=rng.random() < 0.5),
                rpc.MemberAddRequest(peerURLs=["nonsense"], isLearner=True),
                rpc.MemberUpdateRequest(ID=5, peerURLs=urls),
                rpc.MoveLeaderRequest(targetID=77),
            ]
        )

    def _of_upkeep(self) -> Message:
        rng = self.rng
        version = rng.choice(["", "3.1.0", "3.9.0", "x", "3", "99.1"])
        return rng.choice(
            [
                rpc.AlarmRequest(memberID=rng.choice([0, 9]), alarm=rng.randrange(3)),
                rpc.AlarmRequest(action=rpc.AlarmRequest.DEACTIVATE, memberID=9, alarm=1),
                rpc.DowngradeRequest(action=rng.choice([0, 2, 9]), version=version),
                rpc.StatusRequest(),
                rpc.DefragmentRequest(),
            ]
        )


VOLATILE = {
    *("raft_term", "raftTerm", "raftIndex", "raftAppliedIndex", "dbSize", "dbSizeInUse"),
    *("leader", "cluster_id", "member_id", "clientURLs", "peerURLs"),
}
"""Fields that say something about one of the servers only."""


def comparable(answer: Any, request: Any) -> Any:
    """Return a value that is equal for two equivalent responses."""
    if isinstance(answer, Refused):
        return answer
    answer = type(answer).FromString(answer.SerializeToString())
    _settle(answer, request)
    _forget(answer)
    return answer


def drop_leases_of_keys_alone(answer: Any, request: Any) -> None:
    """Remove the difference that differences.md calls so."""
    for found, asked in _ranges(answer, request):
        if asked.keys_only and asked.sort_target != rpc.RangeRequest.VALUE:
            for kv in found.kvs:
                kv.lease = 0


def _ranges(answer: Any, request: Any) -> Iterator[tuple[Any, Any]]:
    """Yield each range's response and request, also from within transactions."""
    if isinstance(answer, rpc.RangeResponse):
        yield answer, request
    elif isinstance(answer, rpc.TxnResponse):
        ops = request.success if answer.succeeded else request.failure
        for op, response in zip(ops, answer.responses, strict=True):
            inner = getattr(response, response.WhichOneof("response"))
            yield from _ranges(inner, getattr(op, op.WhichOneof("request")))


def _settle(answer: Any, request: Any) -> None:
    """Sort unordered lists, and remove the differences that differences.md explains."""
    drop_leases_of_keys_alone(answer, request)
    for found, asked in _ranges(answer, request):
        if asked.sort_target not in (0, 3):
            _sort(found.kvs, lambda kv: kv.key)
    if isinstance(answer, rpc.LeaseLeasesResponse):
        _sort(answer.leases, lambda lease: lease.ID)
    elif isinstance(answer, rpc.LeaseTimeToLiveResponse):
        _sort(answer.keys, bytes)
        answer.TTL = -1 if answer.TTL < 0 else 1
    elif isinstance(answer, rpc.AlarmResponse):
        _sort(answer.alarms, str)
    elif isinstance(answer, rpc.MemberListResponse):
        for member in answer.members:
            member.ID = 0


def _sort(container: Any, key: Any) -> None:
    ordered = sorted(container, key=key)
    del container[:]
    container.extend(ordered)


def _forget(answer: Any) -> None:
    for field, found in answer.ListFields():
        if field.name in VOLATILE:
            answer.ClearField(field.name)
        elif field.message_type is not None:
            for one in [found] if isinstance(found, Message) else found:
                _forget(one)
