"""Writes the server's figures into docs/benchmarks.md, with plots.

A ratio is the median of the rounds' own ratios: both programs take turns within a round, so
anything that slows the machine down for a minute slows both. Loads without new figures keep their
rows and plots.
"""

import statistics
from pathlib import Path
from typing import Any

import plots
import sections
from loads import NEWEST, OLD, OURS, SCENES, Goal, Load

SERIES = (NEWEST, OURS)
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
LOADS = {load.name: load for scene in SCENES for load in scene.loads if load.measured}
Rounds = dict[str, list[dict[str, float]]]  # program -> figures of each round
Medians = dict[str, dict[str, dict[str, float]]]  # load -> program -> figure


def ratios(by_program: Rounds, figure: str, against: str) -> list[float]:
    """Ours over theirs, round by round; of the medians where the rounds cannot be paired."""
    mine, theirs = (
        [run[figure] for run in by_program.get(program, ()) if run.get(figure)]
        for program in (OURS, against)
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
            for figure in runs[0] if runs else ():
                values = [run[figure] for run in runs if figure in run]
                found.setdefault(load, {}).setdefault(program, {})[figure] = statistics.median(
                    values
                )
    return found


def met(goal: Goal, by_program: Rounds) -> tuple[bool, float, list[float]] | None:
    """Whether the goal is met, the ratio (or figure) it was judged by, and those of the rounds;
    None without figures."""
    if goal.against is None:
        values = [run[goal.figure] for run in by_program.get(OURS, ()) if goal.figure in run]
    else:
        values = ratios(by_program, goal.figure, goal.against)
    if not values:
        return None
    value = statistics.median(values)
    return (value >= goal.bound if goal.sign == ">=" else value <= goal.bound), value, values


def shown(value: float | None, figure: str) -> str:
    return "" if value is None else plots.number(value) + UNITS.get(figure, "")


HEAD = "| load | etcd | corum | corum / etcd | CPU | p99 | µs of CPU: corum, client |"


def table(results: dict[str, Rounds], found: Medians, before: list[str]) -> list[str]:
    """A row for each load. Loads without new figures keep their row."""
    kept = {line.split("|")[1].strip(): line for line in before if line.startswith("| ")}
    lines = [HEAD, "|---|---|---|---|---|---|---|"]
    for name, load in LOADS.items():
        by_program = found.get(name, {})
        if OURS not in by_program:
            if load.title in kept:
                lines.append(kept[load.title])
            continue
        ours, theirs = by_program[OURS], by_program.get(NEWEST) or by_program.get(OLD, {})
        cells = [shown(figures.get(load.main), load.main) for figures in (theirs, ours)]
        cells += [compared(load, one, results[name]) for one in (load.main, "cpu_us", "p99_us")]
        if load.main == "p99_us":
            cells[-1] = ""
        spent = ("cpu_us", "client_us") if load.main == "rate" and "client_us" in ours else ()
        cells.append(", ".join(plots.number(ours[figure]) for figure in spent))
        lines.append(f"| {load.title} | {' | '.join(cells)} |")
    return lines


def compared(load: Load, figure: str, by_program: Rounds) -> str:
    """Ours over the newest etcd's (or 3.5.1's, where that is the newest with this load), with the
    goal; bold when that is missed."""
    goals = [goal for goal in load.goals if goal.figure == figure]
    paired = ratios(by_program, figure, NEWEST) or ratios(by_program, figure, OLD)
    text = f"{statistics.median(paired):.2f}" if paired else ""
    for goal in goals:
        judged = met(goal, by_program)
        if judged is None or (goal.against == OLD and ratios(by_program, figure, NEWEST)):
            continue
        sign = "≥" if goal.sign == ">=" else "≤"
        bound = plots.number(goal.bound) + ("" if goal.against else UNITS[figure])
        text += f" (goal {sign} {bound})"
        return text if judged[0] else f"**{text}**"
    return text


def draw(results: dict[str, Rounds], found: Medians, folder: Path) -> list[str]:
    """Write the plots that there are all figures for; the file names of all there are."""
    folder.mkdir(parents=True, exist_ok=True)
    written = []

    def chart(file: str, title: str, figure: str, names: list[str]) -> None:
        groups = {
            LOADS[name].title: {
                program: by[program][figure] for program in SERIES if figure in by.get(program, {})
            }
            for name in names
            if (by := found.get(name))
        }
        if len(groups) == len(names):
            (folder / file).write_text(plots.bars(title, groups, SERIES))
        if (folder / file).exists():
            written.append(file)

    puts = [name for name in LOADS if name.startswith("put-")]
    busy = [n for n, load in LOADS.items() if load.kind == "loadgen" and n != "watch-latency"]
    memory = [name for name, load in LOADS.items() if load.main == "rss_mib"]
    starts = [name for name, load in LOADS.items() if load.main == "ready_ms"]
    reads = ["range-1", "range-1-s", "mixed", "txn"]
    chart("puts.svg", "Puts per second", "rate", puts)
    chart("reads.svg", "Reads and transactions per second", "rate", reads)
    chart("latency.svg", "99th percentile of a put, µs", "p99_us", puts)
    chart("cpu.svg", "Server CPU per request, µs", "cpu_us", [*puts, *reads])
    chart("memory.svg", "Resident memory, MiB", "rss_mib", memory)
    members = [n for n in LOADS if n.startswith(("cluster-put", "cluster-read"))]
    chart("clusters.svg", "Three members: requests per second", "rate", members)
    chart("clusters-cpu.svg", "CPU per request, sum of three members, µs", "cpu_us", members)
    chart("clusters-leader.svg", "kill -9 to a new leader, ms", "leader_ms", ["cluster-failover"])
    chart("clusters-new.svg", "Catching up with 1 GiB, ms", "caught_up_ms", ["cluster-newcomer"])
    chart("start.svg", "Exec to ready, ms", "ready_ms", starts)
    values, fine = {}, {}
    for name in busy:
        load = LOADS[name]
        goal = next((g for g in load.goals if g.figure == "rate" and g.against == NEWEST), None)
        judged = goal and met(goal, results.get(name, {}))
        if judged:
            fine[load.title], values[load.title], *_ = judged
    if values:
        title = "Throughput over the newest Go etcd's"
        (folder / "ratios.svg").write_text(plots.ratios(title, values, fine))
    if (folder / "ratios.svg").exists():
        written.insert(0, "ratios.svg")
    return written


def write(page: Path, data: dict[str, Any]) -> None:
    """Renew the section of the page that has the server's figures, and the plots."""
    results = data["results"]
    found = medians(results)
    machine, versions = data["machine"], data["versions"]
    plotted = draw(results, found, page.parent / "plots")
    lines = [
        *(
            ["**A quick look only: one short round with small data; not the figures to judge by.**"]
            if data.get("quick")
            else []
        ),
        f"Measured on {machine['date']}: {machine['cpu']}, {machine['memory']} memory, "
        f"Linux {machine['kernel']}, Python {machine['python']}; "
        + ", ".join(f"{name} is {version}" for name, version in versions.items())
        + ".",
        "",
        *[f"![{file.removesuffix('.svg')}](plots/{file})" for file in plotted],
        "",
        *table(results, found, sections.read(page, "server")),
    ]
    sections.write(page, "server", lines)
