"""Generated sections of a page that people write: between `<!-- NAME -->` and `<!-- end -->`."""

from collections.abc import Sequence
from pathlib import Path

_END = "<!-- end -->"


def write(page: Path, name: str, lines: Sequence[str]) -> None:
    """Replace the lines of a section."""
    before, mark, rest = page.read_text().partition(f"<!-- {name} -->\n")
    assert mark, f"{page} has no section {name}"
    page.write_text(before + mark + "\n" + "\n".join(lines) + "\n\n" + rest[rest.index(_END) :])
