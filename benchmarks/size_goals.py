"""The goals for long jobs on a large store, and the table of `large_store.py` that judges them."""

from collections.abc import Iterator, Mapping
from typing import Any

from loads import NEWEST, OURS

KINDS = ("put", "page", "renewal")
RENEWAL_MS_MAX = 250
PUT_MS_MAX = 500
SLOWER_MAX = 1.5
HEAP_MIB_MAX = 300e6 / 2**20
GROWTH_MAX = 0.02
UNTIMED = "scrub"
"""It paces itself, and Go's etcd has none: Go's figures beside it are those without a scrub."""

Figures = Mapping[str, Any]
Results = Mapping[str, Mapping[str, Figures]]
"""The figures of one size, by program and by step, such as "hash + scrub"."""

HEAD = (
    "store",
    "jobs",
    *(f"{kind}, p99 ms" for kind in KINDS),
    "longest put ms",
    "longest renewal ms",
    "seconds",
    "time per GB",
    "heap MiB",
    "growth",
    "errors",
)
LEGEND = (
    "Go's figures are in brackets. ✓ marks a goal that is met, and ✗ one that is missed. "
    '"Time per GB" is relative to the smallest store.'
)


def _cell(ours: float, go: float | None, limit: float | None, form: str = ",.0f") -> str:
    beside = "" if go is None else f" ({go:{form}})"
    return f"{ours:{form}}{beside}" + ("" if limit is None else " ✓" if ours <= limit else " ✗")


def _cells(step: str, ours: Figures, go: Figures, base: Figures, scale: float) -> Iterator[str]:
    """`base` has corum's figures for the smallest store, which is `scale` times smaller."""
    jobs = step.split(" + ")
    deletes = "deletion" in jobs

    def judged(name: str, limit: float | None, form: str = ",.0f") -> str:
        return _cell(ours[name], go.get(name), limit, form)

    for kind in KINDS:
        yield judged(f"{kind}_p99_ms", go.get(f"{kind}_p99_ms"), ",.1f")
    yield judged("put_max_ms", None if deletes else PUT_MS_MAX)
    yield judged("renewal_max_ms", RENEWAL_MS_MAX)
    times, relative = list[str](), list[str]()
    for job in (job for job in jobs if job != UNTIMED):
        took_s, go_s = ours["seconds"][job], go.get("seconds", {}).get(job)
        times.append(_cell(took_s, go_s, go_s and SLOWER_MAX * go_s, ",.1f"))
        if "seconds" in base and scale > 1:  # a deletion has the same size in each store
            expected_s = base["seconds"][job] * (1 if job == "deletion" else scale)
            relative.append(_cell(took_s / expected_s, None, SLOWER_MAX, ".2f"))
    yield ", ".join(times)
    yield ", ".join(relative)
    yield judged("heap_mib", None if deletes else HEAP_MIB_MAX)
    yield judged("growth", GROWTH_MAX, ".1%") if "compaction" in jobs else ""
    yield judged("errors", 0)


def table(sizes: Mapping[float, Results]) -> list[str]:
    """Return a row for each size in GB and each step, and the number of goals that are met."""
    rows: list[str] = []
    smallest = min(sizes)
    for gigabytes, results in sorted(sizes.items()):
        for step, ours in results.get(OURS, {}).items():
            go = results.get(NEWEST, {}).get(step, {})
            base = sizes[smallest].get(OURS, {}).get(step, {})
            if "failed" in ours:
                cells = [f"failed: {ours['failed']} ✗", *[""] * (len(HEAD) - 3)]
            else:
                cells = _cells(step, ours, go, base, gigabytes / smallest)
            rows.append("| " + " | ".join((f"{gigabytes:g} GB", step, *cells)) + " |")
    met, missed = (sum(row.count(mark) for row in rows) for mark in "✓✗")
    head = ["| " + " | ".join(HEAD) + " |", "|" + "---|" * len(HEAD)]
    return [*head, *rows, "", f"{met} of {met + missed} goals are met. {LEGEND}"]
