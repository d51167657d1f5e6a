"""docs/reference/differences.md: what comparisons with Go etcd may leave out, and nothing else."""

import re
from collections.abc import Iterator

from support.servers import REPOSITORY

PAGE = REPOSITORY / "docs" / "reference" / "differences.md"


def known() -> dict[str, str]:
    """Reasons by difference."""
    return {row[0]: row[4] for row in _rows(5)}


def left_out(program: str) -> list[str]:
    """The cases to leave out for `program`, each because of a difference that the page explains."""
    reasons = known()
    found = [(what, difference) for name, what, difference in _rows(3) if name == program]
    unexplained = [what for what, difference in found if not reasons.get(difference)]
    assert not unexplained, f"{PAGE} gives no reason for {unexplained}"
    assert found, f"{PAGE} does not name {program}"
    return [what for what, _ in found]


def _rows(width: int) -> Iterator[list[str]]:
    """Rows of the page's table with so many columns, without its head."""
    lines = PAGE.read_text().splitlines()
    tables = [re.split(r"(?<!\\)\|", line.strip("|")) for line in lines if line.startswith("|")]
    rows = [
        [cell.strip().strip("`").replace("\\|", "|") for cell in row]
        for row in tables
        if len(row) == width
    ]
    yield from rows[2:]
