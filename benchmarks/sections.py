"""Generated sections of a page that people write: between `<!-- NAME -->` and `<!-- end -->`."""

from collections.abc import Sequence
from pathlib import Path

_END = "<!-- end -->"


def _split(page: Path, name: str) -> tuple[str, str, str]:
    mark = f"<!-- {name} -->\n"
    before, found, rest = page.read_text().partition(mark)
    assert found, f"{page} has no section {name}"
    inside, end, after = rest.partition(_END)
    return before + mark, inside, end + after


def write(page: Path, name: str, lines: Sequence[str], introduction: str = "") -> None:
    """Replace the lines of a section. One with an `introduction` is added if it is missing."""
    text = page.read_text()
    if introduction and f"<!-- {name} -->" not in text:
        page.write_text(f"{text}\n{introduction}\n\n<!-- {name} -->\n{_END}\n")
    before, _, after = _split(page, name)
    page.write_text(before + "\n" + "\n".join(lines) + "\n\n" + after)
