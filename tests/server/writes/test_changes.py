"""Watchers and listeners each get every applied change once, in order, also around pauses."""

from __future__ import annotations

from typing import Any
from unittest.mock import Mock

import pytest

from corum.server.writes.changes import MANY_MESSAGES, NOTIFY_PAUSE_MAX_NS, READER_NS, Changes
from support.stage import Stage, taken

pytestmark = pytest.mark.interpreted


class Notifying(Stage):
    """The changes are numbers. Each notification of the watchers makes `messages` messages."""

    def __init__(self, messages: int = 1) -> None:
        super().__init__()
        self.stores = stores = Mock(**{"watch.has_work": False, "listeners.waiting": True})
        stores.watch.notify.return_value = [(1, b"")] * messages
        self.part = Changes(self, stores)

    def batch(self, *changes: int) -> None:
        self.part.unsent += changes
        self.part.end_batch()

    def heard(self) -> tuple[list[Any], list[Any]]:
        """Return what watchers and listeners got since the last call."""
        watched = [changes for _, changes in taken(self.stores.watch.notify)]
        return watched, [changes for (changes,) in taken(self.stores.listeners.notify)]


@pytest.mark.parametrize(
    ("messages", "pause_ns"),
    [(MANY_MESSAGES, MANY_MESSAGES * READER_NS), (9_999, NOTIFY_PAUSE_MAX_NS)],
)
@pytest.mark.parametrize("ends_by", ["batch", "turn"])
def test_many_messages_pause_the_watchers_but_not_the_listeners(
    messages: int, pause_ns: int, ends_by: str
) -> None:
    stage = Notifying(messages)
    stage.batch(1)
    stage.set(now_ns=pause_ns - 1).batch(2)
    stage.batch(3)
    stage.step(stage.part)
    assert (stage.heard(), stage.part.task.due_ns) == (([[1]], [[1], [2], [3]]), pause_ns)
    stage.set(now_ns=pause_ns)
    stage.batch() if ends_by == "batch" else stage.step(stage.part)
    assert (stage.heard()[0], len(stage.out.messages)) == ([[2, 3]], 2 * messages)


def test_listeners_get_changes_at_the_end_of_their_batch_although_watchers_got_them() -> None:
    stage = Notifying()
    stage.part.unsent.append(1)
    stage.part.notify_watchers()
    assert stage.heard() == ([[1]], [])
    stage.batch()
    stage.batch()
    assert stage.heard() == ([], [[1]])


def test_a_long_revision_comes_after_all_earlier_changes_even_during_a_pause() -> None:
    stage = Notifying(MANY_MESSAGES)
    stage.batch(1)
    stage.part.unsent.append(2)
    stage.part.before_long_revision()
    assert stage.heard() == ([[1], [2]], [[1], [2]])
    stage.stores.kv.changes_of.side_effect = [([3], b"more"), ([4], b"")]
    assert (len(list(stage.part.report_long_revision())), stage.heard()) == (1, ([], [[3], [4]]))


def test_a_long_revision_leaves_behind_only_the_watchers_of_its_keys() -> None:
    stage = Notifying()
    stage.part.announce_long_revision([[b"x"], [b"c", b"e"], [], [b"m"]])
    ((_, has_key),) = taken(stage.stores.watch.leave_behind)
    hit = [(b"c", None), (b"e", None), (b"m", None), (b"x", None), (b"d", b"f"), (b"n", b"")]
    missed = [(b"d", None), (b"d", b"e"), (b"y", b"")]
    assert [one for one in hit + missed if has_key(*one)] == hit
    assert stage.part.task.due_ns == 0


def test_watchers_that_are_behind_get_turns_until_they_have_caught_up() -> None:
    stage = Notifying()
    watch = stage.stores.watch
    watch.sync_slice.return_value = [(1, b"events")]
    for watch.has_work in (True, False):
        stage.step(stage.part)
        assert (stage.part.task.due_ns == 0, len(stage.out.messages)) == (watch.has_work, 1)
    stage.part.wake()
    assert stage.part.task.due_ns == 0


@pytest.mark.parametrize(("listening", "watching"), [(False, False), (True, False), (False, True)])
def test_changes_are_collected_only_for_somebody(listening: bool, watching: bool) -> None:
    stage = Notifying()
    stage.stores.listeners.waiting, stage.stores.watch.idle = listening, not watching
    stage.part.begin_batch()
    assert stage.part.is_watched == (listening or watching)
    stage.part.listen(b"k", 1, print)
    assert stage.part.is_watched
