"""Settings of a member, fixed at its start."""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum
from typing import Protocol

from corum.common.values import MIB
from corum.pb.codec.raft_values import NO_MEMBER
from corum.raft.messages import NO_LIMIT


class Rng(Protocol):
    """A source of random numbers, such as `random.Random`."""

    def randrange(self, stop: int, /) -> int: ...


class ReadOnly(IntEnum):
    """How the leader confirms its leadership before answering a read."""

    SAFE = 0  # confirms each read with a quorum (diss. §6.4)
    LEASE_BASED = 1  # trusts the clocks: needs `check_quorum` (diss. §6.4.1)


@dataclass(slots=True, kw_only=True)
class Config:
    """Settings of one member; the defaults are those of an etcd server. Sizes are bytes.

    `id` is this member's id. `rng` is the random source of the election timeout, which is chosen
    in each term from `election_ticks` to 2 * `election_ticks` - 1. `applied` is the index of the
    last applied entry; it must not exceed the commit index in the storage.
    """

    id: int
    rng: Rng
    election_ticks: int = 10
    heartbeat_ticks: int = 1
    applied: int = 0
    check_quorum: bool = True
    # Check the quorum at every tick. etcd checks once per election timeout, so a leader that
    # receives no responses goes on sending heartbeats, and preventing an election, for up to two
    # timeouts.
    check_quorum_each_tick: bool = False
    pre_vote: bool = True
    # Repeat a pre-vote at the next tick if it failed because its term was outdated. etcd waits a
    # whole election timeout, although this member may be the only one whose log can win.
    repeat_outdated_pre_vote: bool = False
    read_only: ReadOnly = ReadOnly.SAFE
    async_storage_writes: bool = False
    # The maximum size of an append message. At least one entry is always sent.
    message_bytes_max: int = MIB
    # The maximum size of the committed entries in one Ready. With asynchronous writes, it limits
    # all entries that were handed out but not yet applied.
    committed_bytes_max: int = NO_LIMIT
    # The maximum size of a leader's appended but unapplied entries. Beyond it, the leader refuses
    # proposals.
    uncommitted_bytes_max: int = NO_LIMIT
    # Limits on the number and size of unacknowledged append messages to one follower.
    inflight_messages_max: int = 512
    inflight_bytes_max: int = NO_LIMIT
    disable_proposal_forwarding: bool = False
    disable_conf_change_validation: bool = False
    step_down_on_removal: bool = False

    def validate(self) -> None:
        """Raise ValueError for settings that no member can run with."""
        if not NO_MEMBER < self.id < 2**64 - 2:
            raise ValueError(f"member id {self.id} is reserved or out of range")
        if self.heartbeat_ticks <= 0:
            raise ValueError(f"heartbeat_ticks must be positive, not {self.heartbeat_ticks}")
        if self.election_ticks <= self.heartbeat_ticks:
            raise ValueError(
                f"election_ticks {self.election_ticks} must be more than "
                f"heartbeat_ticks {self.heartbeat_ticks}"
            )
        if self.inflight_messages_max <= 0:
            raise ValueError("inflight_messages_max must be positive")
        if self.inflight_bytes_max < self.message_bytes_max < NO_LIMIT:
            raise ValueError("inflight_bytes_max must be at least message_bytes_max")
        for name in ("message_bytes_max", "committed_bytes_max", "uncommitted_bytes_max"):
            if getattr(self, name) <= 0 and name != "message_bytes_max":
                raise ValueError(f"{name} must be positive")
        if self.message_bytes_max < 0:
            raise ValueError("message_bytes_max must not be negative")
        if self.read_only == ReadOnly.LEASE_BASED and not self.check_quorum:
            raise ValueError("lease-based reads need check_quorum")
