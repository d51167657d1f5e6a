"""The backup as one of the copies. Methods raise BackupError and OSError."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from corum.apps.backup import points
from corum.apps.backup.frames import read_key
from corum.apps.backup.log import Header, Log
from corum.apps.backup.restore import restored
from corum.apps.backup.stores import open_store
from corum.common.files import write_file
from corum.daemon.standing import Standing
from corum.membership.lineage import Lineage
from corum.pb import kv

NAME: Final = "backup"


class Backups:
    def __init__(self, store: str, key_file: Path | None, time_ns: int | None) -> None:
        """`time_ns` selects a point other than the newest."""
        self._store = store
        self._key_file = key_file
        self._time_ns = time_ns
        self._points: dict[str, points.Point] = {}

    def _open(self) -> Log:
        return Log(open_store(self._store), self._key_file and read_key(self._key_file))

    def newest_value(self, key: bytes) -> bytes | None:
        """Return the newest saved value of a key."""
        log = self._open()
        spans = points.spans(log)
        for span in (spans[-1], *reversed(points.replaced(spans))):
            point = points.find(log, timeline=span.last.timeline.number)
            with restored(log, point) as state:
                if found := state.table.get(key):
                    return kv.KeyValue.FromString(found).value
        return None

    def end_ns(self) -> int:
        """Return the last time at which an agent saw the cluster with a quorum."""
        newest = self._open().newest()
        return newest.complete_ns if newest else 0

    def standings(self) -> tuple[Standing, ...]:
        """Return the value of `Survey.backups`."""
        log, time_ns = self._open(), self._time_ns
        spans = points.spans(log)
        point = self._points[NAME] = points.find(log, time_ns=time_ns)
        span = point.span
        if time_ns is None:
            found = [_standing(NAME, span, span.last, span.complete_ns, spans)]
            others = points.replaced(spans)
        else:
            first, last = span.first.sequence, span.last.sequence
            header = log.search(first, last, lambda one: one.time_ns <= time_ns) or span.first
            found = [_standing(NAME, span, header, min(time_ns, span.complete_ns), spans)]
            others = [spans[-1]]
        for span in others:
            name = f"{NAME}-{span.last.timeline.number}"
            self._points[name] = points.find(log, timeline=span.last.timeline.number)
            found.append(_standing(name, span, span.last, span.complete_ns, spans))
        return tuple(found)

    def fetch(self, name: str, snapshot: Path, v2_keys: Path) -> list[str]:
        """Write a copy's snapshot and its v2 keys, if any. Return the warnings."""
        log = self._open()
        with restored(log, self._points[name]) as state:
            write_file(snapshot, state.etcd_snapshot())
        if not state.snapshot.v2_name:
            return state.warnings
        write_file(v2_keys, log.read(state.snapshot.v2_name))
        return [*state.warnings, f"the v2 keys need one more command: corum import --v2 {v2_keys}"]


def _standing(
    name: str, span: points.Span, header: Header, time_ns: int, every: list[points.Span]
) -> Standing:
    """Describe a point of a timeline. A cluster replaces those that the store has saved before."""
    cluster = int(header.timeline.cluster_id, 16)
    clusters = [int(one.last.timeline.cluster_id, 16) for one in every]
    first = clusters.index(cluster)
    return Standing(
        name,
        "backup",
        cluster,
        revision=header.revision,
        term=header.term,
        index=header.revision + header.index_lead,
        time_ns=time_ns,
        created_ns=span.first.time_ns,
        has_v2_keys=bool(header.snapshot.v2_name),
        lineage=Lineage(tuple(reversed(clusters[:first])), every[first].first.time_ns),
    )
