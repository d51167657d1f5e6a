"""The goals for long jobs on a large store, and the tables of `large_store.py` that judge them."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from loads import NEWEST, OURS

KINDS = ("put", "page", "renewal")
RENEWAL_MS_MAX = 250
PUT_MS_MAX = 500
SLOWER_MAX = 1.5
HEAP_MB_MAX = 300
MB_PER_MIB = 2**20 / 1e6
GROWTH_MAX = 0.02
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

    def figures(self, program: str, step: str) -> Figures:
        return self.results.get(program, {}).get(step, {})


class _Table:
    """The rows for one store. `base` is the smallest store with as many members."""

    def __init__(self, store: Store, base: Store) -> None:
        self._store, self._base = store, base
        self._met = self._goals = 0
        self._notes: list[str] = []

    def _cell(self, ours: float, go: float | None, limit: float | None, form: str) -> str:
        is_missed = limit is not None and ours > limit
        self._goals += limit is not None
        self._met += limit is not None and not is_missed
        figure = f"**{ours:{form}}**" if is_missed else f"{ours:{form}}"
        return figure if go is None else f"{figure} ({go:{form}})"

    def _times(self, step: str, ours: Figures, go: Figures) -> dict[str, str]:
        base, scale = self._base.figures(OURS, step), self._store.gigabytes / self._base.gigabytes
        times, relative = list[str](), list[str]()
        for job in (job for job in step.split(" + ") if job != UNTIMED):
            took_s, go_s = ours["seconds"][job], go.get("seconds", {}).get(job)
            form = ",.2f" if took_s < 2 else ",.1f"
            times.append(self._cell(took_s, go_s, go_s and SLOWER_MAX * go_s, form))
            if "seconds" in base and scale > 1:  # a deletion has the same size in each store
                expected_s = base["seconds"][job] * (1 if job == "deletion" else scale)
                limit = SLOWER_MAX if ours["is_warm"] else None
                relative.append(self._cell(took_s / expected_s, None, limit, ".1f"))
        per_gb = f"per GB, against {self._base.gigabytes:g} GB"
        return {"seconds": " + ".join(times), per_gb: " + ".join(relative)}

    def _row(self, step: str, ours: Figures, go: Figures) -> dict[str, str]:
        deletes, compacts = (job in step.split(" + ") for job in ("deletion", "compaction"))

        def judged(name: str, limit: float | None, form: str = ",.0f") -> str:
            return self._cell(ours[name], go.get(name), limit, form)

        heap_mb = ours["heap_mib"] * MB_PER_MIB
        go_heap_mb = go["heap_mib"] * MB_PER_MIB if "heap_mib" in go else None
        row = {"jobs": step} | self._times(step, ours, go)
        for kind in KINDS:
            row[f"{kind} p99"] = judged(f"{kind}_p99_ms", go.get(f"{kind}_p99_ms"), ",.1f")
        return row | {
            "longest put": judged("put_max_ms", None if deletes else PUT_MS_MAX),
            "longest renewal": judged("renewal_max_ms", RENEWAL_MS_MAX),
            "heap MB": self._cell(heap_mb, go_heap_mb, None if deletes else HEAP_MB_MAX, ",.0f"),
            "file growth": judged("growth", GROWTH_MAX, ".1%") if compacts else "",
        }

    def _note_failures(self, step: str, name: str, figures: Figures) -> None:
        if "failed" in figures:
            self._notes.append(f"{name} failed in {step}: `{figures['failed']}`.")
        elif figures.get("errors"):
            self._notes.append(f"{name} failed {figures['errors']:,} calls beside {step}.")

    def lines(self) -> list[str]:
        store, rows = self._store, list[dict[str, str]]()
        for step, ours in store.results[OURS].items():
            self._goals += 1  # no failure
            self._met += ours.get("errors") == 0
            self._note_failures(step, "Corum", ours)
            self._note_failures(step, "Go's etcd", store.figures(NEWEST, step))
            if "failed" not in ours:
                rows.append(self._row(step, ours, store.figures(NEWEST, step)))
        columns = [name for name in (rows[0] if rows else ()) if any(row[name] for row in rows)]
        table = [columns, ["---"] * len(columns), *([row[n] for n in columns] for row in rows)]
        is_cold = any(ours.get("is_warm") is False for ours in store.results[OURS].values())
        members = "one member" if store.members == 1 else f"{store.members} members"
        notes = " ".join(self._notes) or "No job or call failed."
        return [
            *("", f"### {store.gigabytes:g} GB, {members}" + ", cold cache" * is_cold, ""),
            *("| " + " | ".join(cells) + " |" for cells in table if cells),
            *("", f"{self._met} of {self._goals} goals are met. {notes}"),
        ]


def tables(stores: Sequence[Store]) -> list[str]:
    """Return a table for each store, with Go's figures in brackets and missed goals in bold."""
    measured = [store for store in stores if store.results.get(OURS)]
    lines: list[str] = []
    bases: dict[int, Store] = {}
    for store in sorted(measured, key=lambda store: (store.gigabytes, store.members)):
        lines += _Table(store, bases.setdefault(store.members, store)).lines()
    return lines
