"""What comparisons with Go etcd may leave out: only differences that the manual explains."""

import re
from collections.abc import Iterator
from pathlib import Path

from support.servers import REPOSITORY

PAGE = REPOSITORY / "docs" / "reference" / "differences.md"
EXCEPTIONS = REPOSITORY / "tests" / "compat" / "left_out.md"


def known() -> set[str]:
    """The names of the differences that the page explains."""
    return {row[0] for row in _rows(PAGE)}


def left_out(program: str) -> list[str]:
    """The cases to leave out for `program`, each because of a difference that the page explains."""
    explained = known()
    found = [(what, difference) for name, what, difference in _rows(EXCEPTIONS) if name == program]
    unexplained = [what for what, difference in found if difference not in explained]
    assert not unexplained, f"{PAGE} gives no reason for {unexplained}"
    assert found, f"{EXCEPTIONS} does not name {program}"
    return [what for what, _ in found]


def _rows(page: Path) -> Iterator[list[str]]:
    """Rows of the page's tables, without their heads."""
    bodies = re.findall(r"^\|---.*\n((?:\|.*\n)+)", page.read_text(), re.MULTILINE)
    for line in "".join(bodies).splitlines():
        cells = re.split(r"(?<!\\)\|", line.strip("|"))
        yield [cell.strip().strip("`").replace("\\|", "|") for cell in cells]
