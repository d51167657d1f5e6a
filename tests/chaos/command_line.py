"""The flags and the loop over seeds that all kinds of runs share."""

import argparse
import itertools
import random
import signal
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

import pytest

from support.servers import REPOSITORY
from support.tools import need


def seeds(text: str) -> list[int]:
    ranges = [part.split("-", 1) for part in text.split(",")]
    return [seed for ends in ranges for seed in range(int(ends[0]), int(ends[-1]) + 1)]


def common_parser(command: str, description: str) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog=command, description=description)
    add = parser.add_argument
    add("--seeds", type=seeds, help="such as 7 or 1-20,31; default: from a random one on")
    add("--minutes", type=float, help="start no step after this; default: 10 without --seeds")
    add("--logs", type=Path, default=REPOSITORY / ".build/chaos", help="where failed seeds stay")
    add("--keep", action="store_true", help="keep the logs of passed seeds too")
    return parser


def require(parser: argparse.ArgumentParser, tools: Iterable[str]) -> None:
    try:
        for tool in tools:
            need(tool)
    except pytest.skip.Exception as error:
        parser.error(f"{error}; run tools/install_test_tools.sh, then `make go-programs`")


def announced(plan: list[str], end_s: float) -> Iterator[str]:
    for step in plan:
        if time.monotonic() < end_s:
            print(f" {step}", end="", flush=True)
            yield step


def run_seeds(
    options: argparse.Namespace, passes: Callable[[int, argparse.Namespace, float], bool]
) -> int:
    """Return the exit status. `passes` gets a seed, the options and the time at which to end."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))  # clean up
    options.logs.mkdir(parents=True, exist_ok=True)
    end_s = time.monotonic() + 60 * (options.minutes or (float("inf") if options.seeds else 10))
    results: dict[int, bool] = {}
    for seed in options.seeds or itertools.count(random.randrange(1_000_000)):
        if time.monotonic() >= end_s:
            break
        results[seed] = passes(seed, options, end_s)
    failed = [seed for seed, has_passed in results.items() if not has_passed]
    print(f"{len(results)} seeds, failed: {failed}")
    return 1 if failed else 0
