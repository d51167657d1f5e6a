"""The backend as its users see it: buckets of sorted keys, read views, and one write batch.

The loop thread owns the backend and is the only one to call it, with two exceptions. `Batch.write`
and everything on a `View` run in worker threads.

    loop:    put, delete, get, range ──▶ seal ─▶ Batch ································▶ committed
    worker:                                      └──▶ write: one transaction, synced ┘

Reads on the loop see three layers: what was written since `seal` (pending), what is on its way to
the disk (sealed), and what is committed. After a crash only the committed layer is left; the log
brings back the rest from the consistent index on, which every committed batch carries.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Protocol

from corum.backend.layers import Data, Overlay, Row


class BackendError(Exception):
    """A storage operation failed. Pending and sealed data stay readable; nothing is lost."""


class BackendFull(BackendError):
    """No space left: on the disk, or in the reserved address range. The batch may be retried."""


class BackendCorrupt(BackendError):
    """The file is damaged; `args` names the file and the damage."""


class Reader(Protocol):
    """One bucket, seen at one moment (view) or as it is now (the loop's `Bucket`)."""

    def get(self, key: bytes, /) -> bytes | None:
        """The value of `key`. Keys may have any length."""
        ...

    def get_many(self, keys: Sequence[bytes], /) -> list[bytes | None]:
        """The values of `keys`, in their order; the fast way to fetch thousands."""
        ...

    def get_some(self, keys: list[bytes], size_bytes: int, /) -> list[bytes]:
        """Return values in order until they total `size_bytes`. All keys must exist."""
        ...

    def range(self, start: bytes = b"", end: bytes | None = None, limit: int = 0) -> list[Row]:
        """Rows with start <= key < end, ascending; `end` None = to the last, `limit` 0 = all."""
        ...

    def first(self, start: bytes, end: bytes, /) -> Row | None:
        """The first row of a range."""
        ...

    def values(
        self, start: bytes, end: bytes | None, limit: int
    ) -> tuple[list[bytes], bytes | None]:
        """Return about `limit` values from the start of the range, at a third of the cost of rows.
        The second item is where to go on, or None when the range is at its end."""
        ...

    def keys(self, start: bytes, end: bytes | None, limit: int) -> tuple[list[bytes], bytes | None]:
        """Like `values`, for the keys alone."""
        ...

    def count(self, start: bytes, end: bytes | None, limit: int) -> tuple[int, bytes | None]:
        """Number of keys in the range, but looks at `limit` rows at most.

        The second item is where to go on, or None when the range is at its end.
        """
        ...

    def last(self) -> Row | None:
        """The row with the greatest key."""
        ...

    def scan(
        self, start: bytes = b"", end: bytes | None = None, rows: int = 1_000
    ) -> Iterator[list[Row]]:
        """Yield the range in lists that end after `rows` rows or `layers.SCAN_BYTES`."""
        ...


class Bucket(Reader, Protocol):
    """A bucket as the loop sees and changes it."""

    pending: dict[bytes, bytes | None]
    """Rows written since the last `seal`; None = deleted. Hot paths assign to it directly (never
    delete from it). It is replaced by `seal`: do not keep a reference."""

    def put(self, key: bytes, value: bytes, /) -> None: ...

    def delete(self, key: bytes, /) -> None: ...

    @property
    def layers(self) -> tuple[Data, Data]:
        """The sealed rows and the pending ones."""
        ...

    def entries(self) -> int:
        """Rows committed; O(1). Pending and sealed ones are not counted."""
        ...


class Batch(Protocol):
    """All that was pending at one `seal`; immutable."""

    operations: int

    def write(self) -> BackendError | None:
        """Worker thread: write as one transaction and sync it. None = durable.

        An error leaves the file as it was; the batch stays sealed (and readable on the loop), and
        may be written again.
        """
        ...


class View(Protocol):
    """The whole backend at one moment, pending writes included.

    Made on the loop, used by one thread at a time, any thread. Close it soon: while it is open,
    the file cannot reuse pages that later commits free. `close` may be called by any thread.
    """

    def bucket(self, name: str, /) -> Reader: ...

    def renew(self, on_expiry: Callable[[], None]) -> None:
        """Report the progress of a remote reader. Call it on the loop, for each piece.

        If the calls stop, the backend calls `on_expiry` until the holder has closed the view.
        """
        ...

    def close(self) -> None: ...


class DefragmentJob(Protocol):
    """Rewrites the file without holes. `run` in a worker; then `Backend.defragmented(job)` on
    the loop; then `free` in a worker, always."""

    def run(self) -> BackendError | None: ...

    def free(self) -> None:
        """Free the old file's disk blocks. This is slow for a large file."""
        ...


class Backend(Protocol):
    """See the module's docstring. One per member."""

    commit_ns: int
    """How long the last successful `Batch.write` took."""

    copies_as: str
    """The format of this backend's copies (`copying`), or "" if it cannot be copied. Sender and
    receiver must have the same format.
    """

    defer_own: bool
    """Whether `seal` may leave our own buckets (`schema.OWN_BUCKETS`) pending until they hold
    `own_pending_max` entries. Only set it if the rows that a crash then loses can be rebuilt."""

    def bucket(self, name: str, /) -> Bucket:
        """The bucket `name` of `schema.BUCKETS`."""
        ...

    def get(self, bucket: str, key: bytes, /) -> bytes | None: ...

    def put(self, bucket: str, key: bytes, value: bytes, /) -> None: ...

    def delete(self, bucket: str, key: bytes, /) -> None: ...

    def range(
        self, bucket: str, start: bytes = b"", end: bytes | None = None, limit: int = 0
    ) -> list[Row]: ...

    @property
    def takes_overlay(self) -> bool:
        """Whether `overlay` may be called: only a few may wait to be written."""
        ...

    def overlay(self, overlay: Overlay) -> None:
        """Change very many rows at once; the next batch writes them.

        Rows that are pending or sealed stay as they are: write the changed ones to `pending`.
        """
        ...

    @property
    def pending_operations(self) -> int:
        """Distinct keys of etcd's buckets written since `seal`; commit at 10,000
        (`--backend-batch-limit`)."""
        ...

    @property
    def own_pending(self) -> int:
        """Entries of our own buckets written since they were last part of a batch."""
        ...

    def seal(self, consistent_index: int, term: int) -> Batch | None:
        """Return all pending writes as a batch that records this index and term.

        Returns None if nothing has changed, a batch is in flight, or the file is being rewritten;
        try again later. Call `flush_own` before the final batch, so that the next start has nothing
        to reindex.
        """
        ...

    def flush_own(self) -> None:
        """Include corum's own buckets in the next batch, regardless of `defer_own`."""
        ...

    def committed(self, batch: Batch) -> None:
        """The batch is durable: reads take its data from the file from now on."""
        ...

    def view(self) -> View:
        """Raises TOO_MANY_REQUESTS while `Thresholds.views_max` views are open."""
        ...

    def expire_views(self, now_ns: int, *, is_nearly_full: bool) -> None:
        """End the views whose remote readers have stalled. Call it at every tick."""
        ...

    @property
    def size_reusable(self) -> int:
        """Bytes of free pages that the next commits can fill."""
        ...

    @property
    def size(self) -> int:
        """Bytes of the file that were ever used. The quota limits this number."""
        ...

    @property
    def size_in_use(self) -> int:
        """Bytes of pages that hold data, as of the last commit."""
        ...

    @property
    def open_views(self) -> int:
        """Views not yet closed (`etcd_mvcc_db_open_read_transactions`)."""
        ...

    def defragment(self) -> DefragmentJob | None:
        """Begin to rewrite the file; None while a batch is in flight: try again later."""
        ...

    def defragmented(self, job: DefragmentJob) -> None:
        """Put the rewritten file in place of the old one, or give up if `run` failed.

        Open views keep the old file, which is freed when the last of them closes.
        """
        ...

    def close(self) -> None:
        """Close the file. Uncommitted writes are dropped, since the log has them."""
        ...
