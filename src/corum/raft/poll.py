"""Finds out whether a follower would be elected, had it applied its changes of members.

Until it has, it must not campaign. It may ask for pre-votes, because they bind nobody. The result
only tells the application that applying is urgent.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from corum.pb.codec.raft_values import Entry
from corum.raft.configuration import Configuration, decode
from corum.raft.log import Log
from corum.raft.messages import ConfChangeCorrupt, ConfChangeRefused

_SCAN_BYTES_MAX: Final = 1024 * 1024
"""Bytes read at a time when scanning committed entries for configuration changes."""


def unapplied_changes(log: Log) -> Iterator[Entry]:
    lo = log.applied + 1
    while lo <= log.committed:
        entries = log.slice(lo, log.committed + 1, _SCAN_BYTES_MAX)
        yield from (entry for entry in entries if entry.type)
        lo += len(entries)


class Poll:
    """One round of pre-votes among all who are voters at some point of the committed changes.

    The application may still withdraw any of the changes. So the poll assumes the best outcome: a
    member that they add or remove counts only if it grants its vote.
    """

    def __init__(self, applied: Configuration, log: Log) -> None:
        coming = applied
        self.asked = self._staying = applied.voters
        for entry in unapplied_changes(log):
            with suppress(ConfChangeCorrupt, ConfChangeRefused):  # applying it reports that
                coming = coming.after(decode(entry))
            self.asked |= coming.voters
            self._staying &= coming.voters
        self._votes: dict[int, bool] = {}

    def record(self, member: int, granted: bool) -> bool:
        """Record an answer, and return whether a majority has granted its vote."""
        self._votes[member] = granted
        granting = {one for one in self.asked if self._votes.get(one)}
        return len(granting) > len(self._staying - granting)
