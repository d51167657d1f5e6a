"""The Cluster service (rpc §7): membership changes through the log, the list from memory."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from corum import errors
from corum.api.grpc.calls import OnMessage, Service, decoded
from corum.config import urls
from corum.membership.members import Member, member_id
from corum.pb import raftpb, rpc
from corum.server.auth.authenticator import token_of
from corum.server.callers import Meta
from corum.values import NS_PER_S, MemberId


class ClusterService(Service):
    """MemberAdd, MemberRemove, MemberUpdate, MemberList, MemberPromote."""

    PATH = "/etcdserverpb.Cluster/"

    def unary(self) -> dict[str, OnMessage]:
        """Handlers by method name."""
        return {
            "MemberAdd": self.add,
            "MemberRemove": self.remove,
            "MemberUpdate": self.update,
            "MemberList": self.list,
            "MemberPromote": self.promote,
        }

    def list(self, call: int, message: bytes, meta: Meta) -> None:
        """All members, by id; linearizable when asked."""
        request = decoded(rpc.MemberListRequest, message)
        node = self.node
        node.auth.authorizer.any_user(meta)
        if request.linearizable:
            node.admission.check_open(meta)
            node.reads.add(self._list, call, request)
        else:
            self._list(call, request)

    def _list(self, call: int, request: Any) -> None:
        response = rpc.MemberListResponse(members=self._members())
        self._reply(call, response)

    def add(self, call: int, message: bytes, meta: Meta) -> None:
        """A new member or learner, under an id made of its URLs and the time."""
        request = decoded(rpc.MemberAddRequest, message)
        peer_urls = checked_urls(request.peerURLs)
        node = self.node
        node.admission.check_writable(meta)
        node.auth.authorizer.admin(meta)
        identity = member_id(peer_urls, "", node.ports.unix_time_ns() // NS_PER_S)
        member = Member(identity, peer_urls, request.isLearner)
        node.reconfiguration.check_add(member)
        kind = raftpb.ConfChangeAddLearnerNode if request.isLearner else raftpb.ConfChangeAddNode

        def answer(_: object, result: object) -> None:
            if isinstance(result, BaseException):
                node.out.error(call, result)
                return
            response = rpc.MemberAddResponse(member=_as_message(member), members=self._members())
            self._reply(call, response)

        node.reconfiguration.propose(kind, identity, member.to_json(promote=False), call, answer)

    def remove(self, call: int, message: bytes, meta: Meta) -> None:
        """Remove a member for good."""
        request = decoded(rpc.MemberRemoveRequest, message)
        node = self.node
        node.admission.check_writable(meta)
        node.auth.authorizer.admin(meta)
        node.reconfiguration.check_remove(request.ID)
        self._change(call, raftpb.ConfChangeRemoveNode, request.ID, b"", rpc.MemberRemoveResponse)

    def update(self, call: int, message: bytes, meta: Meta) -> None:
        """Replace a member's peer URLs.

        As in etcd, a member that is alone may have any, even none. Where there are others, URLs
        that are none are refused: Go's members end when they apply them.
        """
        request = decoded(rpc.MemberUpdateRequest, message)
        node = self.node
        node.admission.check_writable(meta)
        node.auth.authorizer.admin(meta)
        member = Member(MemberId(request.ID), list(request.peerURLs))
        node.members.check_update(member)
        if len(node.members) > 1:
            member.peer_urls = checked_urls(member.peer_urls)
        self._change(
            call,
            raftpb.ConfChangeUpdateNode,
            request.ID,
            member.to_json(),
            rpc.MemberUpdateResponse,
        )

    def promote(self, call: int, message: bytes, meta: Meta) -> None:
        """Make a learner that has caught up a voter."""
        request = decoded(rpc.MemberPromoteRequest, message)
        node = self.node
        node.admission.check_writable(meta)
        node.auth.authorizer.admin(meta)

        def done(error: BaseException | None) -> None:
            if error is not None:
                node.out.error(call, error)
            else:
                self._reply(call, rpc.MemberPromoteResponse(members=self._members()))

        node.reconfiguration.promote(request.ID, done, token_of(meta))

    def _change(self, call: int, kind: int, member: int, context: bytes, response: Any) -> None:
        node = self.node

        def answer(_: object, result: object) -> None:
            if isinstance(result, BaseException):
                node.out.error(call, result)
            else:
                self._reply(call, response(members=self._members()))

        node.reconfiguration.propose(kind, member, context, call, answer)

    def _members(self) -> Any:
        return [_as_message(member) for member in self.node.members]

    def _reply(self, call: int, response: Any) -> None:
        message = self.node.headers.bare + response.SerializeToString()
        self.node.out.replies.append((call, message))


def _as_message(member: Member) -> rpc.Member:
    return rpc.Member(
        ID=member.id,
        name=member.name,
        peerURLs=member.peer_urls,
        clientURLs=member.client_urls,
        isLearner=member.is_learner,
    )


def checked_urls(given: Iterable[str]) -> list[str]:
    """The URLs, sorted; raises MEMBER_BAD_URLS for none or for one that is none."""
    try:
        found = sorted([urls.check(url.strip()) for url in given])
    except urls.BadUrl:
        raise errors.MEMBER_BAD_URLS() from None
    if not found:
        raise errors.MEMBER_BAD_URLS()
    return found
