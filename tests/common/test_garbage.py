"""A server frees its cycles, although it allocates almost nothing."""

import subprocess
import sys

import pytest

from support.waiting import WAIT_S

PROGRAM = """
import gc, sys, threading, weakref
from corum.common import garbage

class Cycle: ...

if "frozen" in sys.argv:
    garbage.FROZEN_S = garbage.FULL_MAX_S = 0.1
garbage.collect_regularly()
for age in sys.argv[1:]:
    cycle, freed = Cycle(), threading.Event()
    cycle.itself = cycle
    weakref.finalize(cycle, freed.set)
    if age == "old":
        gc.collect()
    elif age == "frozen":
        cycle.load = [*range(sys.getallocatedblocks())]
        gc.freeze()
    del cycle
    freed.wait()
"""
STEADY = """
import gc, queue, sys
from corum.common import garbage

garbage.FROZEN_S = garbage.FULL_MAX_S = garbage.YOUNG_S = 0.01
has_all = queue.SimpleQueue()

def note(phase, details):
    if phase == "start" and details["generation"] == 2:
        has_all.put(not gc.get_freeze_count())

garbage.collect_regularly()
gc.callbacks.append(note)
watchers = [*range(2 * sys.getallocatedblocks())]
print(sum(has_all.get() for _ in range(20)))
"""


@pytest.mark.slow
@pytest.mark.parametrize("ages", [("new", "old"), ("frozen",)])
def test_cycles_of_any_age_are_freed(ages: tuple[str, ...]) -> None:
    subprocess.run([sys.executable, "-c", PROGRAM, *ages], check=True, timeout=WAIT_S)


@pytest.mark.slow
def test_all_objects_are_visited_once_after_growth_and_not_again() -> None:
    assert subprocess.check_output([sys.executable, "-c", STEADY], timeout=WAIT_S) == b"1\n"
