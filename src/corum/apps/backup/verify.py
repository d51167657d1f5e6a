"""Checks a whole store: quickly for missing files, or thoroughly by restoring.

The agent may delete old files meanwhile. A file that has expired is not reported.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain, pairwise, takewhile
from tempfile import TemporaryFile

from corum.apps.backup import points, retention
from corum.apps.backup.log import Log, Snapshot, log_name, read_ahead
from corum.apps.backup.points import Point, Span
from corum.apps.backup.restore import restored
from corum.apps.backup.snapshots import open_database
from corum.common import progress
from corum.stores.errors import Damaged


def missing_files(log: Log, spans: list[Span]) -> Iterator[Damaged]:
    """Yield an error for each missing file, without reading the contents of all files."""
    end = log.end()
    for read in (log.head, lambda: log.header(end)):
        try:
            read()
        except Damaged as error:
            yield error
    for first, last in _needed(spans, end):
        expected = first
        for sequence in chain(takewhile(last.__ge__, log.sequences(expected)), [last + 1]):
            if sequence > expected and retention.has_expired(log, log_name(expected)):
                expected = retention.first_retained(log)
            if sequence == expected + 1:
                yield Damaged(log_name(expected))
            elif sequence > expected:
                yield Damaged(log_name(expected), f"to {log_name(sequence - 1)} are missing")
            expected = sequence + 1
    for name in _snapshot_files(log, spans):
        if not log.store.exists(name) and not retention.has_expired(log, name):
            yield Damaged(name)


def verify(log: Log, spans: list[Span]) -> Iterator[Damaged]:
    """Read every file, replay every change, and yield the errors.

    An error may appear more than once.
    """
    yield from missing_files(log, spans)
    for error in chain(_unreadable(log, spans), _unrestorable(log, spans)):
        if not retention.has_expired(log, error.name):
            yield error


def _unreadable(log: Log, spans: list[Span]) -> Iterator[Damaged]:
    needed = _needed(spans, log.end())
    log_files = (
        log_name(sequence)
        for first, last in needed
        for sequence in takewhile(last.__ge__, log.sequences(first))
    )
    snapshots = list(_snapshot_files(log, spans))
    total = sum(last - first + 1 for first, last in needed) + len(snapshots)
    for done, check in enumerate(read_ahead(log.check, chain(log_files, snapshots)), 1):
        try:
            check.result()
        except Damaged as error:
            yield error
        progress.report("Checking files", done, total)


def _unrestorable(log: Log, spans: list[Span]) -> Iterator[Damaged]:
    for span in spans:
        for newer, older in pairwise(chain([None], points.snapshots(log, span))):
            try:
                if newer and older:
                    _compare(log, span, older, newer)
                else:
                    _restore_end(log, span)
            except Damaged as error:
                yield error


def _needed(spans: list[Span], end: int) -> list[tuple[int, int]]:
    """Return the first and last number of each run of log files that must exist."""
    newest = spans[-1].last
    retained = next(span for span in spans if span.last.sequence >= newest.oldest)
    ends = [(kept.first, kept.last) for kept in newest.kept if kept.last < newest.oldest]
    return [*ends, (min(retained.first.snapshot.replay_from, newest.oldest), end)]


def _snapshot_files(log: Log, spans: list[Span]) -> Iterator[str]:
    for span in spans:
        for snapshot in points.snapshots(log, span):
            yield from filter(None, (snapshot.name, snapshot.v2_name))


def _compare(log: Log, span: Span, older: Snapshot, newer: Snapshot) -> None:
    """Check that replaying the log on top of `older` produces the keys of `newer`."""
    digests: set[bytes] = set()
    for start in (older, newer):
        with restored(log, Point(span, start, newer.sequence, newer.revision)) as state:
            digests.add(state.table.digest())
    if len(digests) > 1:
        raise Damaged(newer.name, f"differs from {older.name} with the changes after it")


def _restore_end(log: Log, span: Span) -> None:
    """Restore the newest point of a timeline to a temporary file, and read all its pages back."""
    point = Point(span, span.last.snapshot, span.last.sequence)
    with restored(log, point) as state, TemporaryFile() as file:
        file.writelines(state.etcd_snapshot())
        with open_database(file) as database:
            for bucket in database.buckets():
                for _ in bucket.scan():
                    database.release_memory()
