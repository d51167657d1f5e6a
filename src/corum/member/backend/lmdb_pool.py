"""Shrinks LMDB's pool of page buffers.

A transaction takes a buffer for each page that it changes, and its end puts them into a pool. LMDB
frees that pool only when the file is closed, so it stays as large as the largest commit. Readers
keep the file open, and opening it again could fail.

One other step frees buffers: when a nested transaction commits, its copy of a page replaces its
parent's, which goes to `free` (`mdb_txn_commit` in mdb.c). So nested transactions rewrite a few
values again and again, and their parent is then aborted. Nothing reaches the file. If LMDB changed
this, the pool would only keep its size.
"""

from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import lmdb

from corum.common.values import MIB

if TYPE_CHECKING:
    from lmdb import Environment

_KEPT_BYTES: Final = 2 * MIB
_STEP_BYTES: Final = MIB
"""The buffers of one step stay in the pool."""
_POOLED_PAGES_MAX: Final = 1 << 17
"""LMDB writes pages early once a transaction has changed so many."""


class PagePool:
    """Estimates the size of one open file's pool from its commits."""

    def __init__(self, page_bytes: int) -> None:
        self._page_bytes = page_bytes
        self._kept_pages = _KEPT_BYTES // page_bytes
        self._pooled_pages = 0
        self._needed_pages = 0
        """The largest commit since the last `shrink`."""

    @property
    def is_large(self) -> bool:
        return self._pooled_pages > self._kept_pages

    def note_commit(self, pages: int) -> None:
        self._needed_pages = max(self._needed_pages, min(pages, _POOLED_PAGES_MAX))
        self._pooled_pages = max(self._pooled_pages, self._needed_pages)

    def shrink(self, env: Environment, table: Any) -> None:
        """Free the buffers that the commits since the last call have not needed.

        `table` is LMDB's handle of any table. No commit may run meanwhile.
        """
        needed_pages, self._needed_pages = self._needed_pages, 0
        # The sizes of a steady load's commits vary.
        if self._pooled_pages > max(2 * needed_pages, self._kept_pages):
            with suppress(lmdb.Error):  # if the map is full, the next commit reports that
                self._free(env, table, self._pooled_pages - needed_pages)
            self._pooled_pages = needed_pages

    def _free(self, env: Environment, table: Any, pages: int) -> None:
        value = bytes(self._page_bytes * 3 // 4)  # gets a page of its own
        step_pages = _STEP_BYTES // self._page_bytes
        rows = [(b"pool%d" % number, value) for number in range(step_pages)]
        parent = env.begin(write=True)
        try:
            for _ in range(0, pages + step_pages, step_pages):  # the first step frees nothing
                with env.begin(write=True, parent=parent) as txn, txn.cursor(table) as cursor:
                    cursor.putmulti(rows)
        finally:
            parent.abort()
