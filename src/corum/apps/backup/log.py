"""The log of a store: numbered files that are written once and describe the whole backup.

A file is created only if its number is free, so two agents can never both continue the log. Each
header names the snapshot that a restore starts from, so there is no separate catalog to keep
consistent.
"""

from __future__ import annotations

import json
import re
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from dataclasses import asdict
from itertools import chain, islice
from typing import Final, TypeVar

from corum.apps.backup import frames
from corum.apps.backup.errors import BackupError, Damaged, StoreUnavailable, Superseded
from corum.apps.backup.stores import Store
from corum.common.values import value

T = TypeVar("T")
R = TypeVar("R")

HEAD: Final = "corum-backup.head"
"""A copy of the newest header. Without it, the loss of the newest files would go unnoticed."""
_LOG_NAME: Final = re.compile(r"log/(\d{8})/(\1\d{4})\.corum-log")
_READ_AHEAD_FILES: Final = 6


@value
class Timeline:
    """An unbroken run of revisions of one cluster."""

    number: int
    id: str  # random
    cluster_id: str
    sequence: int  # number of the timeline's first log file
    reason: str  # why the previous timeline ended


@value
class Snapshot:
    """A full copy of the database."""

    name: str
    v2_name: str  # empty if there are no v2 keys
    revision: int
    time_ns: int
    size_bytes: int
    auth_state: str
    replay_from: int  # the first log file that may hold later changes
    sequence: int  # the first log file that names this snapshot


@value
class Header:
    """The state of the backup at the end of a log file."""

    sequence: int
    oldest: int  # the oldest log file that can still be restored to
    timeline: Timeline
    snapshot: Snapshot
    revision: int
    time_ns: int
    changes_bytes: int  # size of the changes since the snapshot
    fingerprint: str  # identifies the revision's last change; empty if unknown
    term: int
    index_lead: int  # see `member.Position`

    def encode(self) -> bytes:
        return json.dumps(asdict(self), separators=(",", ":")).encode()

    @staticmethod
    def decode(data: bytes) -> Header:
        fields = json.loads(data)
        fields["timeline"] = Timeline(**fields["timeline"])
        fields["snapshot"] = Snapshot(**fields["snapshot"])
        return Header(**fields)


def log_name(sequence: int) -> str:
    return f"log/{sequence // 10_000:08}/{sequence:012}.corum-log"


def read_ahead(read: Callable[[T], R], files: Iterable[T]) -> Iterator[Future[R]]:
    """Yield the read of each file in order, with the next few under way to hide S3's latency."""
    with ThreadPoolExecutor(_READ_AHEAD_FILES) as pool:
        started = (pool.submit(read, file) for file in files)
        ahead = deque(islice(started, _READ_AHEAD_FILES))
        while ahead:
            yield ahead.popleft()
            ahead.extend(islice(started, 1))


class Log:
    """Reads and writes the files of one store. Methods raise BackupError."""

    def __init__(self, store: Store, key: bytes | None = None) -> None:
        self.store = store
        self._key = key

    def read(self, name: str) -> Generator[bytes]:
        """Yield the blocks of any file."""
        with self.store.open(name) as file:
            yield from frames.decode(name, self._key, file)

    def write(self, name: str, blocks: Iterable[bytes]) -> None:
        self.store.write(name, frames.encode(name, self._key, blocks))

    def check(self, name: str) -> None:
        """Read a file to its end. Raises Damaged."""
        deque(self.read(name), maxlen=0)

    def append(self, header: Header, blocks: Iterable[bytes] = ()) -> None:
        """Write the next log file. Raises Superseded if another agent has written it."""
        name, encoded = log_name(header.sequence), header.encode()
        previous = log_name(header.sequence - 1)
        if header.sequence != header.timeline.sequence and not self.store.exists(previous):
            raise StoreUnavailable(f"{previous} has disappeared from the store")
        is_new = self.store.create(name, frames.encode(name, self._key, chain([encoded], blocks)))
        # If a request was retried after a lost response, the existing file is this agent's own.
        if not is_new and self.header(header.sequence) != header:
            raise Superseded(f"another agent has written {name}")
        self.write(HEAD, [encoded])

    def check_exclusive_creation(self, header: Header) -> None:
        """Check that the server supports exclusive creation, so that agents cannot overwrite each
        other."""
        for _ in range(2):
            if not self.store.create(HEAD, frames.encode(HEAD, self._key, [header.encode()])):
                return
        raise BackupError("the S3 server ignores If-None-Match: upgrade it, or use a directory")

    def head(self) -> Header:
        return Header.decode(b"".join(self.read(HEAD)))

    def header(self, sequence: int) -> Header:
        with closing(self.read(log_name(sequence))) as blocks:
            return Header.decode(next(blocks))

    def sequences(self, first: int = 1) -> Iterator[int]:
        """Yield the numbers of the existing log files from `first` on."""
        for name in self.store.names("log", log_name(first - 1)):
            if found := _LOG_NAME.fullmatch(name):
                yield int(found[2])

    def end(self) -> int:
        """Return the number of the newest log file that was written; 0 in an empty store."""
        try:
            known = self.head().sequence
        except Damaged:
            known = 0
        return max(self.sequences(known + 1), default=known)

    def at_or_after(self, sequence: int, last: int) -> Header | None:
        """Return the first readable header from `sequence` to `last`."""
        for candidate in chain([sequence], self.sequences(sequence + 1)):
            if candidate > last:
                break
            try:
                return self.header(candidate)
            except Damaged:
                continue
        return None

    def at_or_before(self, sequence: int, first: int = 1) -> Header | None:
        """Return the last readable header from `first` to `sequence`."""
        if sequence < first:
            return None
        return self.at_or_after(sequence, sequence) or self.search(first, sequence, lambda _: True)

    def search(self, first: int, last: int, holds: Callable[[Header], bool]) -> Header | None:
        """Find the last readable header that satisfies `holds`, by binary search."""
        found = None
        while first <= last:
            middle = (first + last) // 2
            header = self.at_or_after(middle, last)
            if header and holds(header):
                found, first = header, header.sequence + 1
            else:
                last = middle - 1
        return found

    def files(
        self, timeline: Timeline, first: int, last: int
    ) -> Generator[tuple[Header, Iterator[bytes]]]:
        """Yield the header and the blocks of each log file from `first` to `last`."""

        def begin(sequence: int) -> tuple[Header, Iterator[bytes]]:
            blocks = self.read(log_name(sequence))
            header = Header.decode(next(blocks))
            if header.timeline != timeline:
                blocks.close()
                raise Damaged(log_name(sequence), "belongs to another backup")
            return header, blocks

        for started in read_ahead(begin, range(first, last + 1)):
            yield started.result()
