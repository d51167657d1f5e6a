"""A view of an LMDB backend, and the parts of it that `copying` sends to another member."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from corum.backend import schema
from corum.backend.layers import Bucket, Data, Overlay, overlaid, rows_of
from corum.backend.lmdb_long_keys import LongKeys, all_fit
from corum.backend.lmdb_rows import CommittedRows
from corum.backend.views import LayeredView, Views

if TYPE_CHECKING:
    from lmdb import Environment, Transaction

_META_BYTES: Final = 200
"""Bytes at the start of a meta page that are searched for the transaction id."""


class CommittedFile:
    """The bytes of an LMDB file as a read transaction sees them. Valid while it is open.

    LMDB copies pages on write and does not reuse those that a reader may need. Only the two meta
    pages are overwritten in place, alternately. This transaction's meta page is therefore read
    immediately and used for both.
    """

    def __init__(self, fd: int, first: bytes, size: int) -> None:
        self._fd = fd
        self._first = first
        self._left = size - len(first)
        os.lseek(fd, len(first), os.SEEK_SET)

    @classmethod
    def of(cls, env: Environment, txn: Transaction) -> CommittedFile | None:
        """Open the file. Returns None if its layout is unexpected or it cannot be opened."""
        page_bytes, number = env.stat()["psize"], txn.id()
        try:
            fd = os.open(env.path(), os.O_RDONLY | os.O_CLOEXEC)
        except OSError:
            return None
        meta = os.pread(fd, page_bytes, number % 2 * page_bytes)
        if number.to_bytes(8, sys.byteorder) not in meta[:_META_BYTES]:
            os.close(fd)
            return None
        return cls(fd, 2 * meta, os.fstat(fd).st_size)

    def read(self, size: int) -> bytes:
        """Return the next bytes; empty at the end. Raises OSError."""
        first, self._first = self._first, b""
        found = os.read(self._fd, min(size - len(first), self._left))
        self._left -= len(found)
        return first + found if first else found

    def close(self) -> None:
        os.close(self._fd)


class LmdbView(LayeredView):
    """A `View` on a read transaction, which it owns."""

    def __init__(
        self,
        views: Views,
        env: Environment,
        txn: Transaction,
        databases: Mapping[str, Any],
        long_keys: LongKeys,
        overlays: Sequence[Overlay],
        buckets: Mapping[str, Bucket],
    ) -> None:
        """Create a view. `long_keys` must match `txn`; `overlays` are those not committed in it."""
        self._source: tuple[Environment, Transaction] | None = env, txn
        self._long_keys = long_keys
        self._overlays = overlays
        self._bases = {
            name: long_keys.over(name, CommittedRows(txn, databases[name])) for name in buckets
        }
        frozen = {
            name: bucket.frozen(overlaid(overlays, name, self._bases[name]))
            for name, bucket in buckets.items()
        }
        super().__init__(views, frozen)

    def open_file(self) -> CommittedFile | None:
        """Open the file of committed rows. Call it on the loop, right after making the view.

        Returns None if etcd's buckets have long keys: an earlier release would not find them in the
        copy.
        """
        assert self._source is not None, "the view is closed"
        for name in schema.ETCD_BUCKETS:
            if self._long_keys.has_any(name) or not all(map(all_fit, self.bucket(name).layers)):
                return None
        return CommittedFile.of(*self._source)

    def above(self) -> Iterator[tuple[str, Data]]:
        """Yield the uncommitted rows as a commit would write them, by database, oldest first."""
        long_keys = self._long_keys.copy()
        for name, bucket in self._buckets.items():
            for rows in rows_of(self._overlays, name, self._bases[name]):
                yield from long_keys.store(name, rows)
            for layer in filter(None, bucket.layers):
                yield from long_keys.store(name, layer)

    def close(self) -> None:
        # The reader slot, and the map of a replaced file, are freed with the last reference.
        source, self._source, self._bases = self._source, None, {}
        if source is not None:
            source[1].abort()
        super().close()
