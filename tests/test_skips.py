"""--require-tools fails a run that skips a test for a missing tool."""

import subprocess
import sys
from pathlib import Path

import pytest


@pytest.mark.process
@pytest.mark.parametrize(
    ("fixture", "reason", "status", "line"),
    [
        ("", "no nginx", 4, "MUST NOT SKIP 1 in test_one.py: no nginx"),
        ("", "with --long", 4, "MUST NOT SKIP 1 in test_one.py: lacks the mark `long`"),
        ("long", "with --long", 0, "skipped 1: long tests (make compat)"),
    ],
)
def test_only_expected_skips_pass(
    tmp_path: Path, fixture: str, reason: str, status: int, line: str
) -> None:
    file = tmp_path / "test_one.py"
    file.write_text(f"import pytest\ndef test_one({fixture}): pytest.skip({reason!r})")
    command = [
        sys.executable,
        "-m",
        "pytest",
        "-p",
        "conftest",
        "--require-tools",
        "-c",
        "/dev/null",
    ]
    done = subprocess.run(
        [*command, f"--rootdir={tmp_path}", file],
        cwd=Path(__file__).parent,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == status, done.stdout + done.stderr
    assert line in done.stdout
