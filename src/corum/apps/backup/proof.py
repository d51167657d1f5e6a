"""Says when a backup was last read back, what it has lost, and how far back it reaches.

The agent records what it has read in a `Proof` in the store. `examine` adds a search for missing
files. Doctor, `corum backup list` and the agent's reports all print the resulting `Condition`.

The proof is a file of its own, because earlier releases refuse a header with unknown fields.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator
from typing import Final

import msgspec

from corum.apps.backup import completeness, losses
from corum.apps.backup.log import Header, Log
from corum.apps.backup.losses import Depth, Loss
from corum.apps.backup.points import Span
from corum.apps.backup.times import format_time
from corum.common.values import value
from corum.stores.errors import StoreError, StoreUnavailable

PROOF: Final = "corum-backup.proof"
FORMAT: Final = 1


@value
class Proof:
    time_ns: int
    """Every file of the newest point was read intact after this time; 0 if that never happened."""
    due_ns: int
    """When the next proof counts as overdue."""
    losses: tuple[Loss, ...] = ()
    """The newest of the known losses."""
    format: int = FORMAT


def read_proof(log: Log) -> Proof | None:
    """Return None if the store has none that this release can read. Raises StoreUnavailable."""
    try:
        proof = msgspec.json.decode(b"".join(log.read(PROOF)), type=Proof)
    except StoreUnavailable:
        raise
    except (StoreError, msgspec.DecodeError):
        return None
    return proof if proof.format == FORMAT else None


def write_proof(log: Log, proof: Proof) -> None:
    log.write(PROOF, [msgspec.json.encode(proof)])


@value
class Condition:
    """Texts continue a sentence whose subject is the store, and are empty if they do not apply."""

    newest: Header
    proof: Proof | None
    losses: tuple[Loss, ...] = ()
    """Oldest first."""
    since_ns: int = 0
    """No point from this time on needs a lost file; 0 if there is no such point."""

    @property
    def proven_ns(self) -> int:
        return self.proof.time_ns if self.proof else 0

    @property
    def damage(self) -> str:
        found = [loss for loss in self.losses if loss.affects(self.newest)]
        return f"is damaged at its newest point: {_in_words(found)}" if found else ""

    @property
    def lost_history(self) -> str:
        found = [loss for loss in self.losses if not loss.affects(self.newest)]
        return f"has lost history within its retention: {_in_words(found)}" if found else ""

    @property
    def overdue(self) -> str:
        if self.proof is None or time.time_ns() <= self.proof.due_ns:
            return ""
        if not self.proven_ns:
            return "has never been proven"
        return f"has not been proven since {format_time(self.proven_ns)}"

    @property
    def flaws(self) -> list[str]:
        return [text for text in (self.damage or self.overdue, self.lost_history) if text]

    @property
    def end(self) -> str:
        if self.damage:
            return f"is damaged; it had reached revision {self.newest.revision}"
        return f"is {completeness.summary(self.newest)}"

    @property
    def extent(self) -> str:
        return self.extent_with(completeness.with_age)

    def extent_with(self, show_time: Callable[[int], str]) -> str:
        text = "has no agent's proof"
        if self.proven_ns:
            text = f"was last proven at {show_time(self.proven_ns)}"
        if self.since_ns:
            text += f", and reaches back to {show_time(self.since_ns)}"
        return text


def _in_words(found: list[Loss]) -> str:
    others = sum(loss.files for loss in found[:-1])
    return f"{found[-1]} (and {others} more)" if others else str(found[-1])


def examine(log: Log, spans: list[Span], proof: Proof | None, depth: Depth) -> Condition:
    """Raises StoreError, OSError."""
    recorded, end = proof.losses if proof else (), spans[-1].last.sequence
    # The proof may have outlived a log that was deleted and begun anew.
    known = _unmended(log, (loss for loss in recorded if loss.last <= end))
    found = losses.unexpired(log, spans, losses.merged(losses.missing(log, spans, depth), known))
    return Condition(spans[-1].last, proof, tuple(found), _whole_since_ns(log, spans, found))


def _unmended(log: Log, known: Iterable[Loss]) -> Iterator[Loss]:
    for loss in known:
        if log.store.modified_ns(loss.name) == loss.modified_ns:
            yield loss
        elif again := losses.unreadable(log, loss.name):
            yield again


def _whole_since_ns(log: Log, spans: list[Span], found: list[Loss]) -> int:
    newest = spans[-1].last
    first = newest.oldest
    if found and (affected := log.search(first, newest.sequence, found[-1].affects)):
        first = affected.sequence + 1
    header = log.at_or_after(first, newest.sequence)
    return header.time_ns if header else 0
