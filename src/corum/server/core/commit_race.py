"""Measures whether the followers commit entries much faster than the leader's own disk syncs."""

from __future__ import annotations

from typing import Final

from corum.common.values import NS_PER_MS, NS_PER_S
from corum.raft import RawNode

FACTOR: Final = 2
MARGIN_NS: Final = 10 * NS_PER_MS
"""The leader loses a sample if its sync takes `FACTOR` times the followers' time plus this."""
WINDOW_NS: Final = 2 * NS_PER_S
WINDOW_SAMPLES: Final = 8
"""A window ends once it has lasted `WINDOW_NS` and has this many samples."""


class CommitRace:
    """Compares the followers' commit time with the local sync time, one entry at a time."""

    def __init__(self, raft: RawNode) -> None:
        self._raft = raft
        self._term = 0
        self._index = 0
        """The entry being timed; 0: none."""
        self._proposed_ns = 0
        self._followers_ns = -1
        """How long the followers took to commit the entry without the leader; -1 until they
        have."""
        self._window_ns = 0
        self._samples = 0
        self._losses = 0
        self._lost_term = -1

    @property
    def is_lost(self) -> bool:
        """Whether the leader lost at least three quarters of the samples in this term's last
        window."""
        return self._lost_term == self._raft.term

    def proposed(self, now_ns: int) -> None:
        """Start timing the batch that the leader just appended, unless one is being timed."""
        if self._term != self._raft.term:
            self._term, self._index = self._raft.term, 0
            self._begin_window(now_ns)
        if not self._index:
            self._index = self._raft.log.last_index
            self._proposed_ns, self._followers_ns = now_ns, -1

    def observe(self, now_ns: int, sync_ns: int) -> None:
        """Update the measurement.

        Call this once per turn, with the duration of the last local log write.
        """
        log = self._raft.log
        if not self._index:
            return
        if log.unstable.offset <= self._index:
            if self._followers_ns < 0 and log.committed >= self._index:
                self._followers_ns = now_ns - self._proposed_ns
            return
        self._index = 0
        self._samples += 1
        if self._followers_ns >= 0 and sync_ns > FACTOR * self._followers_ns + MARGIN_NS:
            self._losses += 1
        if self._samples >= WINDOW_SAMPLES and now_ns - self._window_ns >= WINDOW_NS:
            self._lost_term = self._term if 4 * self._losses >= 3 * self._samples else -1
            self._begin_window(now_ns)

    def _begin_window(self, now_ns: int) -> None:
        self._window_ns, self._samples, self._losses = now_ns, 0, 0
