"""Write the commit of this checkout into the package, so that a build can report it."""

import shutil
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent


def record_commit(root: Path = ROOT) -> None:
    """Outside a git checkout, keep what is recorded: an sdist contains the file."""
    if not ((root / ".git").exists() and shutil.which("git")):
        return
    describe = ["git", "describe", "--always", "--exclude=*", "--abbrev=8", "--dirty=.dirty"]
    found = subprocess.run(describe, cwd=root, capture_output=True, text=True, check=False)
    (root / "src/corum/_commit.txt").write_text(found.stdout)


if __name__ == "__main__":
    record_commit()
