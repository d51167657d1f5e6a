"""Turns the changes of a batch into response bodies, encoding each event at most once per form.

A response's header has a revision up to which its watcher then has all events, and never that of
the store: programs resume after it.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from corum.backend.thresholds import Thresholds
from corum.mvcc.revision import Change
from corum.pb.codec.headers import HEADER_BYTES_MAX
from corum.pb.codec.key_values import was_created_at
from corum.pb.codec.watches import FRAGMENT_FIELD, ID_FIELD_MAX, event_field

NO_PUT: Final = 1
NO_DELETE: Final = 2
PREV_KV: Final = 4
FRAGMENT: Final = 8
PROGRESS: Final = 16  # wants periodic progress notifications; does not change the bytes
FORM: Final = NO_PUT | NO_DELETE | PREV_KV | FRAGMENT

FRAME_BYTES_MAX: Final = HEADER_BYTES_MAX + ID_FIELD_MAX + len(FRAGMENT_FIELD)
"""The size of a response without its events."""


class Body:
    """The revision for a response's header, and the parts that are joined once behind it."""

    __slots__ = ("parts", "revision")

    def __init__(self, revision: int, parts: list[bytes]) -> None:
        self.revision = revision
        self.parts = parts


def size_of(bodies: list[Body]) -> int:
    size = 0
    for body in bodies:
        for part in body.parts:
            size += len(part)
    return size


class EventBatch:
    """The events of one notify or one catch-up step, each encoded at most once per kind."""

    __slots__ = (
        "_changes",
        "_fragment_bytes",
        "_plain",
        "_previous",
        "_thresholds",
        "_with_previous",
    )

    def __init__(
        self,
        changes: Sequence[Change],
        previous: Callable[[bytes, int], bytes | None],
        fragment_bytes: int,
        thresholds: Thresholds,
    ) -> None:
        """Create a batch.

        `previous(key, revision)` returns the stored KeyValue at that revision. `fragment_bytes` is
        the longest response for watchers that asked for fragments.
        """
        self._thresholds = thresholds
        self._changes = changes
        self._previous = previous
        self._fragment_bytes = fragment_bytes - FRAME_BYTES_MAX
        self._plain: list[bytes | None] = [None] * len(changes)
        self._with_previous: dict[int, bytes] = {}

    def bodies(self, hits: Sequence[int], form: int, reached: int = 0) -> list[Body]:
        """Encode the response bodies for the changes at `hits`. Filters may leave none.

        Each has the revision of its last event. The last body has `reached`, if that is given.
        """
        hits = self._wanted(hits, form)
        if not hits:
            return []
        reached = reached or self._changes[hits[-1]][0]
        if len(hits) == 1:
            return [Body(reached, [self._event(hits[0], form)])]
        whole = Body(reached, [self._event(at, form) for at in hits])
        size = size_of([whole])
        if size <= self._thresholds.response_bytes:
            return [whole] if size < self._fragment_bytes else self.bodies_of(whole, form)
        bodies: list[Body] = []
        for run in self._runs(hits, whole):
            bodies += self.bodies_of(run, form)
        return bodies

    def cut(self, hits: Sequence[int], start: int, form: int, size_bytes: int) -> int:
        """Return the end of the whole revisions from `hits[start]` on that send `size_bytes`."""
        for at in range(start, len(hits)):
            if size_bytes > 0:
                if self._wanted([hits[at]], form):
                    size_bytes -= len(self._event(hits[at], form))
            elif self._changes[hits[at]][0] != self._changes[hits[at - 1]][0]:
                return at
        return len(hits)

    def encode_fragments(self, hits: Sequence[int], form: int) -> list[bytes]:
        """Encode a part of one revision for `bodies_of`. Each piece fits into a fragment."""
        events = [self._event(at, form) for at in self._wanted(hits, form)]
        return [b"".join(part) for part in _packed(events, self._fragment_bytes)] if events else []

    def bodies_of(self, whole: Body, form: int) -> list[Body]:
        """Return the body unless it is empty, or its fragments. These share its revision."""
        if not whole.parts:
            return []
        if not form & FRAGMENT:
            return [whole]
        fragments = _packed(whole.parts, self._fragment_bytes)
        for fragment in fragments[:-1]:
            fragment.insert(0, FRAGMENT_FIELD)
        return [Body(whole.revision, fragment) for fragment in fragments]

    def _wanted(self, hits: Sequence[int], form: int) -> Sequence[int]:
        if not form & (NO_PUT | NO_DELETE):
            return hits
        changes, unwanted = self._changes, (NO_DELETE, NO_PUT)
        return [at for at in hits if not form & unwanted[changes[at][2] is not None]]

    def _event(self, at: int, form: int) -> bytes:
        return self._encode_with_previous(at) if form & PREV_KV else self._encode(at)

    def _encode(self, at: int) -> bytes:
        event = self._plain[at]
        if event is None:
            revision, key, stored = self._changes[at]
            event = self._plain[at] = event_field(revision, key, stored, None)
        return event

    def _encode_with_previous(self, at: int) -> bytes:
        event = self._with_previous.get(at)
        if event is None:
            revision, key, stored = self._changes[at]
            is_new = stored is not None and was_created_at(stored, key, revision)
            old = None if is_new else self._previous(key, revision - 1)
            event = self._encode(at) if old is None else event_field(revision, key, stored, old)
            self._with_previous[at] = event
        return event

    def _runs(self, hits: Sequence[int], whole: Body) -> list[Body]:
        """Split the events into responses of bounded size, never within a revision."""
        if self._changes[hits[0]][0] == self._changes[hits[-1]][0]:
            return [whole]
        runs: list[Body] = []
        run: list[bytes] = []
        size = 0
        revision = -1
        for at, event in zip(hits, whole.parts, strict=True):
            main = self._changes[at][0]
            if main != revision and size >= self._thresholds.response_bytes:
                runs.append(Body(revision, run))
                run = []
                size = 0
            revision = main
            run.append(event)
            size += len(event)
        runs.append(Body(whole.revision, run))
        return runs


def _packed(events: list[bytes], bytes_max: int) -> list[list[bytes]]:
    """Group events into pieces of at most `bytes_max`. A larger event forms its own piece."""
    pieces: list[list[bytes]] = [[]]
    size = 0
    for event in events:
        if pieces[-1] and size + len(event) >= bytes_max:
            pieces.append([])
            size = 0
        pieces[-1].append(event)
        size += len(event)
    return pieces
