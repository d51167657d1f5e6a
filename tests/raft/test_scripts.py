"""Scripted exchanges between members. datadriven.py has the format; rewrite.py re-records them."""

from __future__ import annotations

from pathlib import Path

import pytest

from raft import datadriven
from raft.script_files import KINDS, scripts


@pytest.mark.parametrize("path", scripts(), ids=lambda path: f"{path.parent.name}/{path.stem}")
def test_script_output_matches_the_recording(path: Path) -> None:
    """Each command prints what is in the script."""
    datadriven.run(path, KINDS[path.parent.name]().handle)
