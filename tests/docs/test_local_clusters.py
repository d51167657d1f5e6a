"""The section on local clusters: its programs run, its commands are there."""

import contextlib
import io
import re
from pathlib import Path

import pytest

from corum.cluster.commands import HELP

pytestmark = [pytest.mark.process, pytest.mark.slow]
PAGE = (Path(__file__).resolve().parents[2] / "docs" / "testing.md").read_text()
SECTION = PAGE[PAGE.index("## Local clusters") :]


def test_the_example_programs_run() -> None:
    """Each runs unchanged. The first reads an earlier write after the leader is killed."""
    snippets = re.findall(r"```python\n(.*?)```", SECTION, re.DOTALL)
    assert len(snippets) == 2
    printed = io.StringIO()
    with contextlib.redirect_stdout(printed):
        for snippet in snippets:
            exec(compile(snippet, "testing.md", "exec"), {})
    assert printed.getvalue().startswith("hello\n127.0.0.1:")


def test_the_commands_of_the_section_exist() -> None:
    known = {line.split()[0] for line in HELP.splitlines() if not line.startswith(" ")}
    named = {*re.findall(r"^    corum cluster ([a-z]+)", SECTION, re.M)}
    assert named
    assert named <= known
