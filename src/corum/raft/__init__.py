"""Consensus: one member of a Raft group as a pure state machine.

A node takes calls, messages and ticks, and returns `Ready`: what to persist, send, apply and
answer, in which order. It owns no socket, file, thread, clock or random source; it only reads the
log it is given (`LogStorage`). The algorithm is Ongaro's dissertation with etcd's extensions:
pre-vote, check-quorum, lease reads, learners, flow control, joint consensus with automatic leaving,
asynchronous storage writes.

Invariants (diss. fig. 3.2), checked after every step by the tests: election safety, leader
append-only, log matching, leader completeness, state machine safety.

Read in this order: messages (the values), node (the interface), raft (terms, votes, roles),
follower, leader, then log with unstable and storage, progress, quorum, confchange, read_index.
"""

from corum.pb.codec.raft_values import (
    ConfChange,
    ConfChangeSingle,
    ConfChangeType,
    ConfChangeV2,
    ConfState,
    Entry,
    EntryType,
    HardState,
    Message,
    MessageType,
    Snapshot,
    Transition,
)
from corum.raft.conf_entry import decode, encode
from corum.raft.confchange import Configuration
from corum.raft.config import Config, ReadOnly
from corum.raft.merging import merged
from corum.raft.messages import (
    APPEND_THREAD,
    APPLY_THREAD,
    NO_LIMIT,
    ConfChangeRefused,
    LogLost,
    ProposalDropped,
    RaftError,
    ReadState,
    Role,
    RoleChange,
    SoftState,
)
from corum.raft.node import RawNode, Ready
from corum.raft.storage import MemoryStorage

__all__ = [
    "APPEND_THREAD",
    "APPLY_THREAD",
    "NO_LIMIT",
    "ConfChange",
    "ConfChangeRefused",
    "ConfChangeSingle",
    "ConfChangeType",
    "ConfChangeV2",
    "ConfState",
    "Config",
    "Configuration",
    "Entry",
    "EntryType",
    "HardState",
    "LogLost",
    "MemoryStorage",
    "Message",
    "MessageType",
    "ProposalDropped",
    "RaftError",
    "RawNode",
    "ReadOnly",
    "ReadState",
    "Ready",
    "Role",
    "RoleChange",
    "Snapshot",
    "SoftState",
    "Transition",
    "decode",
    "encode",
    "merged",
]
