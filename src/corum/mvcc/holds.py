"""The revisions that readers still need between their slices."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable


class Holds:
    """A compaction past a held revision waits a while for the hold to end. Owned by the loop.

    Rows are deleted only after `ReadView.retained` has passed the revision. A reader that is still
    not done then keeps its last view.
    """

    def __init__(self, retained: Callable[[], int]) -> None:
        self._retained = retained
        self._counts: Counter[int] = Counter()

    def add(self, revision: int) -> None:
        self._counts[revision] += 1

    def remove(self, revision: int) -> None:
        assert revision in self._counts, f"revision {revision} is not held"
        self._counts[revision] -= 1
        if not self._counts[revision]:
            del self._counts[revision]

    def any_before(self, revision: int) -> bool:
        """Holds that a compaction has passed do not count, so each delays at most one."""
        retained = self._retained()
        return any(retained <= held < revision for held in self._counts)
