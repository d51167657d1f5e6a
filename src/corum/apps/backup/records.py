"""The records in a log file: changed keys, leases, users and times."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator
from struct import Struct
from tempfile import SpooledTemporaryFile
from typing import Final, TypeAlias

from corum.common.values import MIB
from corum.stores.frames import BLOCK_BYTES

Record: TypeAlias = tuple[int, bytes, bytes]
"""Kind, key and value."""

CHANGE: Final = 1  # a row of etcd's bucket `key`
TIME: Final = 2  # the time of the following records; the time up to which the log is complete
LEASE: Final = 3  # id and granted TTL
LEASE_ENDED: Final = 4  # id
ALL_LEASES: Final = 5  # the value holds the ids of all leases
USERS: Final = 6  # a Raft index, and all users and roles at that index

INT: Final = Struct(">q")
_HEAD: Final = Struct(">BBI")
_MEMORY_BYTES_MAX: Final = 12 * MIB


def decode(blocks: Iterable[bytes]) -> Iterator[Record]:
    for block in blocks:
        end = 0
        while end < len(block):
            kind, key_bytes, value_bytes = _HEAD.unpack_from(block, end)
            start = end + _HEAD.size
            middle = start + key_bytes
            end = middle + value_bytes
            yield kind, block[start:middle], block[middle:end]


def number(data: bytes) -> int:
    return INT.unpack(data)[0]


def fingerprint(stored: bytes, kv: bytes) -> str:
    """Identify a change, to recognise it in the cluster's history later."""
    return hashlib.sha256(stored + kv).hexdigest()[:32]


class Batch:
    """The records of the next log file. A large revision overflows to a temporary file."""

    def __init__(self) -> None:
        self.size_bytes = 0
        self._block = bytearray()
        self._sizes: list[int] = []
        self._full = SpooledTemporaryFile(_MEMORY_BYTES_MAX)  # noqa: SIM115

    def add(self, kind: int, key: bytes, value: bytes = b"") -> None:
        record = _HEAD.pack(kind, len(key), len(value)) + key + value
        self._block += record
        self.size_bytes += len(record)
        if len(self._block) >= BLOCK_BYTES:
            self._sizes.append(self._full.write(self._block))
            self._block.clear()

    def blocks(self) -> Iterator[bytes]:
        self._full.seek(0)
        yield from map(self._full.read, self._sizes)
        yield bytes(self._block)

    def close(self) -> None:
        self._full.close()
