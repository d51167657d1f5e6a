"""The tables of `large_store.py`: one for each store, with a row for each step and program."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import product
from typing import Any

from loads import NEWEST, OURS
from sections import spread

COLUMNS = {
    "put p99, ms": "put_p99_ms",
    "page p99, ms": "page_p99_ms",
    "longest renewal, ms": "renewal_max_ms",
    "failed calls": "errors",
    "heap, MiB": "heap_mib",
}
SERVERS = {OURS: "corum", NEWEST: "Go etcd"}
UNTIMED = "scrub"
"""It has no end, and Go's etcd has none: Go's figures beside it are those without a scrub."""

Figures = Mapping[str, Any]


@dataclass
class Store:
    """The figures of one size and number of members."""

    gigabytes: float
    members: int
    rounds: Mapping[str, Mapping[str, Mapping[str, Figures]]]
    """By program, by round and by step, such as "hash + scrub"."""

    def steps(self) -> list[str]:
        ours = self.rounds.get(OURS, {}).values()
        return list(dict.fromkeys(step for results in ours for step in results))

    def runs(self, program: str, step: str) -> list[Figures]:
        rounds = self.rounds.get(program, {}).values()
        return [results[step] for results in rounds if step in results]


def _cells(step: str, runs: Sequence[Figures]) -> list[str]:
    ended = [run for run in runs if "seconds" in run]
    failures = f"failed in {len(runs) - len(ended)} of {len(runs)}"
    if not ended:
        return [failures, *[""] * len(COLUMNS)]
    jobs = [job for job in step.split(" + ") if job != UNTIMED]
    seconds = " + ".join(spread((run["seconds"][job] for run in ended), 1) for job in jobs)
    if len(ended) < len(runs):
        seconds += f"; {failures}"
    return [seconds, *(spread(run[name] for run in ended) for name in COLUMNS.values())]


def _table(store: Store) -> Iterator[str]:
    ours = [run for step in store.steps() for run in store.runs(OURS, step)]
    members = "one member" if store.members == 1 else f"{store.members} members"
    title = f"{store.gigabytes:g} GB, {members}"
    if any(run.get("is_warm") is False for run in ours):
        title += ", cold cache"
    yield f"| {title} | server | seconds | {' | '.join(COLUMNS)} |"
    yield "|---" * (len(COLUMNS) + 3) + "|"
    for step, program in product(store.steps(), SERVERS):
        if runs := store.runs(program, step):
            yield f"| {step} | {SERVERS[program]} | {' | '.join(_cells(step, runs))} |"


def tables(stores: Sequence[Store]) -> Iterator[str]:
    for store in sorted(stores, key=lambda store: (store.gigabytes, store.members)):
        if store.steps():
            yield from ("", *_table(store))
