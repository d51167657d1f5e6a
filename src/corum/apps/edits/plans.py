"""Works out the edits of an undo, a rollback or an import. Nothing here writes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from heapq import merge
from itertools import groupby
from typing import Final, cast

from corum.apps.edits.history import History
from corum.apps.progress import Progress, no_progress
from corum.client import requests
from corum.client._sync.client import Client
from corum.client.results import KeyValue, RangeResult
from corum.common.values import value
from corum.errors import TOO_MANY_OPS

CHANGED: Final = "changed since"
LEASE_ENDED: Final = "its lease has ended"
EXISTS: Final = "exists"
TXN_KEYS_MAX: Final = 100  # servers allow 128 operations by default


@value
class Edit:
    """A conditional change of `key` from `current` to `wanted`. None means an absent key."""

    key: bytes
    current: KeyValue | None
    wanted: KeyValue | None


class Plan:
    """The edits to make, and the keys that are left alone, each with the reason."""

    def __init__(self, client: Client) -> None:
        self.edits: list[Edit] = []
        self.skipped: list[tuple[bytes, str]] = []
        self._client = client
        self._is_alive = {0: True}  # by lease

    def add(self, edit: Edit, obstacle: str = "") -> None:
        """Add an edit, or record why it must be skipped.

        A key that already has the wanted content is ignored, so that commands are idempotent.
        """
        if _content(edit.current) == _content(edit.wanted):
            return
        lease = edit.wanted.lease if edit.wanted else 0
        if lease not in self._is_alive:
            self._is_alive[lease] = self._client.time_to_live(lease).left_s >= 0
        if obstacle or not self._is_alive[lease]:
            self.skipped.append((edit.key, obstacle or LEASE_ENDED))
        else:
            self.edits.append(edit)


def plan_undo(
    client: Client, history: History, revision: int, progress: Progress = no_progress
) -> Plan:
    """Revert the changes of one revision, except for keys that were changed since."""
    plan, changes = Plan(client), history.changes_of(revision)
    # A key that was created and deleted again looks untouched; only the history shows otherwise.
    deleted = {change.key for change in changes if change.after is None}
    reused = deleted.intersection(history.keys_changed_after(revision) if deleted else ())
    now = _read(client, [change.key for change in changes], progress)
    for change, current in zip(changes, now, strict=True):
        is_changed = current != change.after or change.key in reused
        plan.add(Edit(change.key, current, change.before), CHANGED if is_changed else "")
    return plan


def plan_rollback(client: Client, history: History, prefix: bytes, revision: int) -> Plan:
    """Plan the edits that reset all keys below `prefix` to their state at `revision`."""
    plan = Plan(client)
    then = ((pair.key, "then", pair) for pair in history.keys_at(revision))
    now = ((pair.key, "now", pair) for pair in client.scan(prefix, prefix=True))
    for key, same in groupby(merge(then, now), lambda item: item[0]):
        pairs = {when: pair for _, when, pair in same}
        plan.add(Edit(key, pairs.get("now"), pairs.get("then")))
    return plan


def plan_import(
    client: Client, pairs: Sequence[KeyValue], progress: Progress, *, keep_existing: bool
) -> Plan:
    plan, now = Plan(client), _read(client, [pair.key for pair in pairs], progress)
    for pair, current in zip(pairs, now, strict=True):
        plan.add(Edit(pair.key, current, pair), EXISTS if current and keep_existing else "")
    return plan


def _content(pair: KeyValue | None) -> tuple[bytes, int] | None:
    return None if pair is None else (pair.value, pair.lease)


def _read(client: Client, keys: Sequence[bytes], progress: Progress) -> Iterator[KeyValue | None]:
    done, size = 0, TXN_KEYS_MAX
    while done < len(keys):
        progress("Comparing", done, len(keys))
        try:
            results = client.txn([], map(requests.get, keys[done : done + size])).results
        except TOO_MANY_OPS:
            if size == 1:
                raise
            size //= 2
        else:
            yield from (next(iter(cast("RangeResult", found)), None) for found in results)
            done += size
