"""A simulated S3 bucket, which is slow, fails, loses answers, and applies requests late.

Each request takes effect at one moment, as in S3. The objects have their real, encrypted bytes.
"""

from __future__ import annotations

import io
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import IO, Final

from corum.common.values import NS_PER_MS, NS_PER_S, value
from corum.sim.environment.world import World
from corum.stores.errors import Damaged, StoreError, StoreUnavailable
from corum.stores.store import Store
from corum.witness.bucket import Bucket
from corum.witness.requests import BucketRequest, Create, Done
from corum.witness.settings import Location

TIMEOUT_NS: Final = 3 * NS_PER_S
LATE_NS: Final = 8 * NS_PER_S
NEAR_NS: Final = 30 * NS_PER_MS
"""The longest round trip of a healthy bucket."""


class MemoryStore(Store):
    overwrite_interval_s = 0.0

    def __init__(self) -> None:
        self.objects: dict[str, bytes] = {}

    def open(self, name: str) -> IO[bytes]:
        if name not in self.objects:
            raise Damaged(name)
        return io.BytesIO(self.objects[name])

    def modified_ns(self, name: str) -> int | None:
        return 0 if name in self.objects else None

    def create(self, name: str, chunks: Iterable[bytes]) -> bool:
        if name in self.objects:
            return False
        self.write(name, chunks)
        return True

    def write(self, name: str, chunks: Iterable[bytes]) -> None:
        self.objects[name] = b"".join(chunks)

    def names(self, folder: str, after: str = "") -> Iterator[str]:
        return iter(sorted(n for n in self.objects if n.startswith(f"{folder}/") and n > after))

    def delete(self, names: Sequence[str]) -> None:
        for name in names:
            self.objects.pop(name, None)


@value
class BucketFaults:
    """The probabilities of a request's faults."""

    refused: float = 0.0
    unanswered: float = 0.0
    """It takes effect, but fails."""
    late: float = 0.0
    """It fails, and takes effect seconds later."""
    stalled: float = 0.0
    """It succeeds, after seconds on its way there or back."""
    repeated: float = 0.0
    """The S3 client sends it again after a lost answer."""


RELIABLE: Final = BucketFaults()


class SimBucket:
    def __init__(self, world: World, location: Location, created: Callable[[Create], None]) -> None:
        self.store = MemoryStore()
        self.direct = Bucket(self.store, location)
        self.faults = RELIABLE
        self.trip_ns = NEAR_NS
        self.cut: set[str] = set()
        """The machines whose requests time out."""
        self.held_until_ns: dict[str, int] = {}
        """By machine: the earliest time at which the requests that it sends now arrive."""
        self.requests = Counter[str]()
        self._world = world
        self._created = created
        self._disturbed_until_ns = 0

    @property
    def is_healthy(self) -> bool:
        is_calm = self.faults == RELIABLE and self.trip_ns <= NEAR_NS and not self.cut
        return is_calm and self._world.now_ns >= self._disturbed_until_ns

    def heal(self) -> None:
        self.faults, self.trip_ns = RELIABLE, min(self.trip_ns, NEAR_NS)
        self.cut.clear()
        self.held_until_ns.clear()

    def start(self, machine: str, request: BucketRequest, done: Done) -> None:
        world, faults = self._world, self.faults
        self.requests[type(request).__name__] += 1
        there_ns = max(self._one_way_ns(), self.held_until_ns.get(machine, 0) - world.now_ns)
        back_ns = TIMEOUT_NS if machine in self.cut else self._one_way_ns()
        if there_ns + back_ns > 2 * NEAR_NS:
            end_ns = world.now_ns + there_ns + back_ns
            self._disturbed_until_ns = max(self._disturbed_until_ns, end_ns)

        def fail(how: str) -> None:
            world.counts[f"bucket requests {how}"] += 1
            world.after(there_ns + back_ns, lambda: done(StoreUnavailable(how)))

        def arrive() -> None:
            if world.chance(faults.repeated):
                self._apply(request)
            result = self._apply(request)
            world.after(back_ns, lambda: done(result))

        def arrive_unanswered() -> None:
            self._apply(request)

        if machine in self.cut or world.chance(faults.refused):
            fail("refused")
        elif world.chance(faults.unanswered):
            fail("unanswered")
            world.after(there_ns, arrive_unanswered)
        elif world.chance(faults.late):
            fail("applied late")
            world.after(world.between(there_ns, there_ns + LATE_NS), arrive_unanswered)
        else:
            world.after(there_ns, arrive)

    def _one_way_ns(self) -> int:
        if self._world.chance(self.faults.stalled):
            return self._world.between(0, LATE_NS)
        return self._world.between(self.trip_ns // 4, 3 * self.trip_ns // 4)

    def _apply(self, request: BucketRequest) -> object:
        try:
            result = self.direct.perform(request)
        except StoreError as error:
            return error
        if isinstance(request, Create) and result:
            self._created(request)
        return result
