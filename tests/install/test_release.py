"""`make dist` says what it lacks before it builds anything."""

import subprocess
import sys
from pathlib import Path

from support.servers import REPOSITORY


def test_a_build_without_rust_fails_with_a_hint(tmp_path: Path) -> None:
    """The message names the missing program and where to get it, and nothing is written."""
    out = tmp_path / "dist"
    done = subprocess.run(
        [sys.executable, "tools/release.py", f"--out={out}"],
        cwd=REPOSITORY,
        env={"PATH": str(tmp_path)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.returncode, done.stderr) == (1, "Rust is missing: install it with rustup.\n")
    assert not out.exists()
