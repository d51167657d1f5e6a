"""The Maintenance service (rpc §8): alarms, status, hashes, defragmentation, snapshots."""

from __future__ import annotations

from typing import Any

from corum import errors
from corum.api.grpc.calls import OnMessage, Service, decoded
from corum.pb import rpc
from corum.server.callers import Meta
from corum.server.upkeep.maintenance import check_views
from corum.server.upkeep.space import CORRUPT, NOSPACE
from corum.server.writes.operations import ALARM

_ALARM_NAMES = {NOSPACE: "NOSPACE", CORRUPT: "CORRUPT"}


class MaintenanceService(Service):
    """Alarm, Status, Defragment, Hash, HashKV, Snapshot, MoveLeader, Downgrade."""

    PATH = "/etcdserverpb.Maintenance/"

    def unary(self) -> dict[str, OnMessage]:
        """Handlers by method name."""
        return {
            "Alarm": self.alarm,
            "Status": self.status,
            "Defragment": self.defragment,
            "Hash": self.hash,
            "HashKV": self.hash_kv,
            "Snapshot": self.snapshot,
            "MoveLeader": self.move_leader,
            "Downgrade": self.downgrade,
        }

    def alarm(self, call: int, message: bytes, meta: Meta) -> None:
        """List, raise or clear alarms, through the log."""
        request = decoded(rpc.AlarmRequest, message)
        node = self.node
        node.admission.check_open(meta)
        node.admission.check_caught_up()
        if request.action == rpc.AlarmRequest.GET:
            user = node.auth.authorizer.any_user(meta)
        else:
            user = node.auth.authorizer.admin(meta)
        node.proposals.add(ALARM, message, request, call, prefix=user)

    def status(self, call: int, message: bytes, meta: Meta) -> None:
        """The state of this member. Learners answer it, too, and no leader is needed."""
        node = self.node
        node.auth.authorizer.any_user(meta)
        me = node.members.me
        response = rpc.StatusResponse(
            version=node.config.server_version,
            dbSize=node.backend.size,
            leader=node.state.leader,
            raftIndex=node.state.committed,
            raftTerm=node.state.term,
            raftAppliedIndex=node.state.applied_index,
            dbSizeInUse=node.backend.size_in_use,
            isLearner=me is not None and me.is_learner,
            errors=self._errors(),
        )
        if node.config.reports_storage:
            response.storageVersion = node.config.cluster_version
            response.dbSizeQuota = node.space.quota_bytes
            target = node.members.downgrade_target
            response.downgradeInfo.SetInParent()
            if target:
                response.downgradeInfo.enabled = True
                response.downgradeInfo.targetVersion = target
        self._reply(call, response)

    def _errors(self) -> list[str]:
        node = self.node
        found = [] if node.state.leader else [errors.NO_LEADER.text]
        for member, alarm in node.alarms.get(0, 0):
            prefix = f"memberID:{member} " if member else ""
            found.append(f"{prefix}alarm:{_ALARM_NAMES.get(alarm, alarm)}")
        return found

    def hash(self, call: int, message: bytes, meta: Meta) -> None:
        """CRC-32C over the whole backend, by a worker."""
        node = self.node
        node.admission.check_open(meta)
        node.auth.authorizer.admin(meta)
        check_views(node.backend)
        revision = node.store.revision

        def done(result: Any) -> None:
            if isinstance(result, BaseException):
                node.out.error(call, result)
            else:
                body = rpc.HashResponse(hash=result).SerializeToString()
                node.out.replies.append((call, node.headers.at(revision) + body))

        node.hashing.whole(done)

    def hash_kv(self, call: int, message: bytes, meta: Meta) -> None:
        """CRC-32C over the keys up to a revision, by a worker."""
        request = decoded(rpc.HashKVRequest, message)
        node = self.node
        node.admission.check_open(meta)
        node.auth.authorizer.admin(meta)
        check_views(node.backend)
        revision = node.store.revision

        def done(result: Any) -> None:
            if isinstance(result, BaseException):
                node.out.error(call, result)
                return
            response = rpc.HashKVResponse(
                hash=result.hash, compact_revision=result.compact_revision
            )
            if node.config.reports_storage:
                response.hash_revision = result.hash_revision
            body = response.SerializeToString()
            node.out.replies.append((call, node.headers.at(revision) + body))

        node.hashing.up_to(request.revision, done)

    def defragment(self, call: int, message: bytes, meta: Meta) -> None:
        """Rewrite this member's backend without holes."""
        node = self.node
        node.admission.check_open(meta)
        node.auth.authorizer.admin(meta)
        node.defragmentation.start(lambda error: self._defragmented(call, error))

    def _defragmented(self, call: int, error: BaseException | None) -> None:
        if error is None:
            self.node.out.replies.append((call, b""))
        else:
            self.node.out.error(call, error)

    def snapshot(self, call: int, message: bytes, meta: Meta) -> None:
        """The whole backend as a bbolt file in pieces, its SHA-256 last."""
        node = self.node
        node.admission.check_open(meta)
        node.auth.authorizer.admin(meta)
        node.downloads.send_to_client(call)

    def move_leader(self, call: int, message: bytes, meta: Meta) -> None:
        """Hand leadership to another voter; only the leader can."""
        request = decoded(rpc.MoveLeaderRequest, message)
        node = self.node
        node.admission.check_open(meta)
        node.auth.authorizer.admin(meta)
        if not node.state.is_leader:
            raise errors.NOT_LEADER()
        target = node.members.by_id.get(request.targetID)
        if target is None or target.is_learner:
            raise errors.BAD_LEADER_TRANSFEREE()
        node.handover.start(request.targetID, lambda error: self._moved(call, error))

    def _moved(self, call: int, error: BaseException | None) -> None:
        if error is None:
            self.node.out.replies.append((call, b""))
        else:
            self.node.out.error(call, error)

    def downgrade(self, call: int, message: bytes, meta: Meta) -> None:
        """Validate, begin or end a downgrade of the whole cluster by one minor version."""
        request = decoded(rpc.DowngradeRequest, message)
        node = self.node
        node.admission.check_open(meta)
        node.admission.check_caught_up()
        node.auth.authorizer.admin(meta)

        def done(result: Any) -> None:
            if isinstance(result, BaseException):
                node.out.error(call, result)
            else:
                self._reply(call, rpc.DowngradeResponse(version=result))

        node.reads.add(lambda *_: node.versions.downgrade(request, done), call, request)

    def _reply(self, call: int, response: Any) -> None:
        header = self.node.headers.at(self.node.store.revision)
        self.node.out.replies.append((call, header + response.SerializeToString()))
