"""Writes the server's figures into docs/benchmarks.md.

A ratio is the median of the rounds' own ratios: both programs take turns within a round, so
anything that slows the machine down for a minute slows both.
"""

import statistics
from pathlib import Path
from typing import Any

import sections
from loads import EARLIER, HOME, MINUTES, NEWEST, OLD, OURS, PRODUCTION, SCENES, UNOPTIMISED

UNITS = {
    "rate": "/s",
    "p50_us": " µs",
    "p99_us": " µs",
    "max_us": " µs",
    "cpu_us": " µs CPU",
    "rss_mib": " MiB",
    "ready_ms": " ms",
    "leader_ms": " ms",
    "leader_max_ms": " ms",
    "caught_up_ms": " ms",
    "peak_mib": " MiB",
    "cpu_ms": " ms CPU",
}
ONE_PORT = "-one-port"
LOADS = {load.name: load for scene in SCENES for load in scene.loads if load.measured}
Rounds = dict[str, list[dict[str, float]]]  # program -> figures of each round
Medians = dict[str, dict[str, dict[str, float]]]  # load -> program -> figure


def ratios(by_program: Rounds, figure: str, against: str, of: str = OURS) -> list[float]:
    """Ours over theirs, round by round; of the medians where the rounds cannot be paired."""
    mine, theirs = (
        [run[figure] for run in by_program.get(program, ()) if run.get(figure)]
        for program in (of, against)
    )
    if not mine or not theirs:
        return []
    if len(mine) != len(theirs):
        mine, theirs = [statistics.median(mine)], [statistics.median(theirs)]
    return [our / their for our, their in zip(mine, theirs, strict=True)]


def medians(results: dict[str, Rounds]) -> Medians:
    found: Medians = {}
    for load, by_program in results.items():
        for program, runs in by_program.items():
            for figure in {figure for run in runs for figure in run} - {"failed"}:
                values = [run[figure] for run in runs if figure in run]
                found.setdefault(load, {}).setdefault(program, {})[figure] = statistics.median(
                    values
                )
    return found


def number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def shown(value: float | None, figure: str) -> str:
    if value is not None and figure.endswith("_us") and value >= 10_000:
        value, figure = value / 1_000, "ready_ms"
    return "" if value is None else number(value) + UNITS.get(figure, "")


def ratio(by_program: Rounds, figure: str, of: str = OURS) -> str:
    paired = ratios(by_program, figure, NEWEST, of) or ratios(by_program, figure, OLD, of)
    return sections.spread(paired, 3 if min(paired) < 0.01 else 2) if paired else ""


def ratio_and_cpu(by_program: Rounds, figure: str, of: str = OURS) -> str:
    return ", ".join(filter(None, (ratio(by_program, one, of) for one in (figure, "cpu_us"))))


def table(results: dict[str, Rounds]) -> list[str]:
    """Return a row for each load that corum has figures for. One port shares the row of two."""
    found = medians(results)
    heads = ["load", "etcd", "corum", "ratio", "CPU", "p99", "peak memory"]
    heads += ["home", "its ratio", "its CPU"]
    rows = [[*heads, "with one port: ratio, CPU", "last release: ratio, CPU"]]
    left_out = {scene.name for scene in MINUTES} | {name + ONE_PORT for name in found}
    for name, load in LOADS.items():
        by_program = found.get(name, {})
        if OURS not in by_program or name in left_out:
            continue
        ours, theirs = by_program[OURS], by_program.get(NEWEST) or by_program.get(OLD, {})
        cells = [shown(figures.get(load.main), load.main) for figures in (theirs, ours)]
        cells += [ratio(results[name], one) for one in (load.main, "cpu_us", "p99_us", "peak_mib")]
        cells.append(shown(by_program.get(HOME, {}).get(load.main), load.main))
        cells += [ratio(results[name], one, HOME) for one in (load.main, "cpu_us")]
        cells.append(ratio_and_cpu(results.get(name + ONE_PORT, {}), load.main))
        cells.append(ratio_and_cpu(results[name], load.main, EARLIER))
        rows.append([load.title, *cells])
    columns = [column for column in zip(*rows, strict=True) if any(column[1:])]
    lines = [f"| {' | '.join(row)} |" for row in zip(*columns, strict=True)]
    return [*lines[:1], "|---" * len(columns) + "|", *lines[1:]]


def remarks(results: dict[str, Rounds]) -> list[str]:
    """Return paragraphs on an unoptimised Python, the runs of a minute, and failed runs."""
    failed = [
        f"`{name}` on {'etcd' if program in (NEWEST, OLD) else program}, {count} of {len(runs)}"
        for name, by_program in results.items()
        for program, runs in by_program.items()
        if (count := sum("failed" in run for run in runs))
    ]
    passed = [
        f"`{scene.name}`"
        for scene, minute in zip(PRODUCTION, MINUTES, strict=True)
        if any("rate" in run for run in results.get(minute.name, {}).get(OURS, ()))
    ]
    unoptimised = [
        f"`{name}` {cpu}"
        for name, by_program in results.items()
        if (cpu := ratio(by_program, "cpu_us", UNOPTIMISED))
    ]
    texts = {
        "CPU on a Python built without `--enable-optimizations`, such as pyenv's": unoptimised,
        "Ran on corum for a minute without a failed call": passed,
        "Failed runs": failed,
    }
    return [f"\n{text}: {', '.join(names)}." for text, names in texts.items() if names]


def write(page: Path, data: dict[str, Any]) -> None:
    """Renew the server's figures on the page. Those of an earlier release are only printed."""
    results = {
        load: {program: runs for program, runs in by_program.items() if program != EARLIER}
        for load, by_program in data["results"].items()
    }
    rounds = "One short round with small data" if data.get("quick") else "Medians"
    where = "measured on {date}: {cpu}, {memory} memory, Python {python}".format(**data["machine"])
    about = f"{rounds}, {where}, etcd {data['versions'][NEWEST]}."
    sections.write(page, "server", [*table(results), "", about, *remarks(results)])
