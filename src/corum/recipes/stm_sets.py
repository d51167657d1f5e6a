"""The reads and writes of a transaction in memory, and the conditions of its commit. Pure.

The four isolations are those of Go's clientv3/concurrency, so that transactions of both kinds can
work on the same keys. A commit's conditions check that the keys it depends on are unchanged.
"""

from __future__ import annotations

from enum import Enum
from typing import TYPE_CHECKING

from corum.client.requests import delete, get, mod_revision, put, version

if TYPE_CHECKING:
    from collections.abc import Iterable

    from corum.client.requests import Condition, Operation
    from corum.client.results import KeyValue


class Isolation(Enum):
    """The isolation level, which decides which concurrent changes restart a transaction.

    SERIALIZABLE_SNAPSHOT: changes to keys that it reads or writes. All reads see one revision; the
    outcome is as if it had run alone.

    SERIALIZABLE: changes to keys that it reads. All reads see one revision.

    REPEATABLE_READ: changes to keys that it reads. A key read twice has the same value, but an
    attempt that later fails to commit may see two keys at different revisions.

    READ_COMMITTED: only the end of a key whose TTL it would keep. Reads see committed data and
    writes are atomic, but concurrent updates can be overwritten.
    """

    SERIALIZABLE_SNAPSHOT = "serializable snapshot"
    SERIALIZABLE = "serializable"
    REPEATABLE_READ = "repeatable read"
    READ_COMMITTED = "read committed"


SNAPSHOTS = (Isolation.SERIALIZABLE_SNAPSHOT, Isolation.SERIALIZABLE)


class Sets:
    """The read set and write set of one attempt. None marks a missing or deleted key.

    `fetched` holds prefetched keys, which the commit does not depend on until they are read.
    """

    __slots__ = ("deleted", "fetched", "isolation", "reads", "revision", "writes")

    def __init__(self, isolation: Isolation) -> None:
        self.isolation = isolation
        self.fetched: dict[bytes, KeyValue | None] = {}
        self.reads: dict[bytes, KeyValue | None] = {}
        self.writes: dict[bytes, bytes | None] = {}
        self.deleted: set[bytes] = set()  # also those that were put again afterwards
        self.revision = 0
        """Revision of the first read; 0 before it."""

    def fetch(self, keys: Iterable[bytes], kvs: Iterable[KeyValue], revision: int) -> None:
        """Record `kvs` as the result of reading `keys` at `revision`."""
        found = {kv.key: kv for kv in kvs}
        self.fetched.update((key, found.get(key)) for key in keys)
        self.revision = self.revision or revision

    def missing(self, keys: Iterable[bytes]) -> list[bytes]:
        """Return the `keys` that must be fetched before they can be read."""
        known = self.fetched.keys()
        if self.isolation is not Isolation.READ_COMMITTED:
            known |= self.reads.keys()
        return [key for key in dict.fromkeys(keys) if key not in known]

    def read(self, key: bytes) -> KeyValue | None:
        """Return a fetched key and add it to the read set."""
        if key in self.fetched:
            found = self.fetched.pop(key)
            if key not in self.reads or self.isolation is Isolation.READ_COMMITTED:
                self.reads[key] = found
        return self.reads[key]

    @property
    def read_revision(self) -> int:
        """The revision for further reads, or 0 for the newest."""
        return self.revision if self.isolation in SNAPSHOTS else 0

    def conditions(self) -> list[Condition]:
        """Return the conditions of the commit."""
        if self.isolation is Isolation.READ_COMMITTED:
            return [version(key) > 0 for key in self.writes if self._keeps_lease(key)]
        made = [
            mod_revision(key) == (kv.mod_revision if kv else 0) for key, kv in self.reads.items()
        ]
        if self.isolation is Isolation.SERIALIZABLE_SNAPSHOT and self.reads:
            made += [
                mod_revision(key) < self.revision + 1
                for key in self.writes
                if key not in self.reads
            ]
        return made

    def operations(self) -> list[Operation]:
        """Return the operations of the commit."""
        return [
            delete(key)
            if content is None
            else put(key, content, ignore_lease=self._keeps_lease(key))
            for key, content in self.writes.items()
        ]

    def _keeps_lease(self, key: bytes) -> bool:
        found = self.reads.get(key)
        return bool(found and found.lease) and key not in self.deleted

    def rereads(self) -> list[Operation]:
        """Return the reads for the commit's failure branch, which prefetch for the next attempt."""
        return [get(key) for key in self.reads]

    @property
    def is_settled(self) -> bool:
        """Whether the commit can be skipped: nothing was written and no read needs validation."""
        if self.writes:
            return False
        return self.isolation is not Isolation.REPEATABLE_READ or len(self.reads) <= 1
