"""The tables of `large_store.py`: one for each store, with Go's figures in brackets."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from loads import NEWEST, OURS
from report import number

COLUMNS = {
    "put p99, ms": "put_p99_ms",
    "page p99, ms": "page_p99_ms",
    "longest renewal, ms": "renewal_max_ms",
    "failed calls": "errors",
    "heap, MiB": "heap_mib",
}
UNTIMED = "scrub"
"""It has no end, and Go's etcd has none: Go's figures beside it are those without a scrub."""

Figures = Mapping[str, Any]


@dataclass
class Store:
    """The figures of one size and number of members."""

    gigabytes: float
    members: int
    results: Mapping[str, Mapping[str, Figures]]
    """By program and by step, such as "hash + scrub"."""


def _cells(step: str, figures: Figures) -> list[str]:
    if "seconds" not in figures:
        return ["failed" if figures else "", *[""] * len(COLUMNS)]
    times = (number(figures["seconds"][job]) for job in step.split(" + ") if job != UNTIMED)
    return [" + ".join(times), *(f"{figures[name]:,.0f}" for name in COLUMNS.values())]


def _table(store: Store) -> Iterator[str]:
    is_cold = any(ours.get("is_warm") is False for ours in store.results[OURS].values())
    members = "one member" if store.members == 1 else f"{store.members} members"
    title = f"{store.gigabytes:g} GB, {members}" + ", cold cache" * is_cold
    yield f"| {title} | seconds | {' | '.join(COLUMNS)} |"
    yield "|---" * (len(COLUMNS) + 2) + "|"
    for step in store.results[OURS]:
        sides = (_cells(step, store.results.get(name, {}).get(step, {})) for name in (OURS, NEWEST))
        cells = (f"{ours} ({go})" if go else ours for ours, go in zip(*sides, strict=True))
        yield f"| {step} | {' | '.join(cells)} |"


def tables(stores: Sequence[Store]) -> Iterator[str]:
    for store in sorted(stores, key=lambda store: (store.gigabytes, store.members)):
        if store.results.get(OURS):
            yield from ("", *_table(store))
