"""Generated sections of a page that people write: between `<!-- NAME -->` and `<!-- end -->`."""

from collections.abc import Iterable, Sequence
from pathlib import Path
from statistics import median

_END = "<!-- end -->"


def spread(runs: Iterable[float], digits: int = 0) -> str:
    """Format the median with its range, such as "34 (16 to 113)". A single run has no range."""
    found = sorted(runs)
    middle, low, high = (f"{run:,.{digits}f}" for run in (median(found), found[0], found[-1]))
    return f"{middle} ({low} to {high})" if len(found) > 1 else middle


def write(page: Path, name: str, lines: Sequence[str]) -> None:
    """Replace the lines of a section."""
    before, mark, rest = page.read_text().partition(f"<!-- {name} -->\n")
    assert mark, f"{page} has no section {name}"
    page.write_text(before + mark + "\n" + "\n".join(lines) + "\n\n" + rest[rest.index(_END) :])
