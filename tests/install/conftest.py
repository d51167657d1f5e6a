"""A clean Debian, and the package for it."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from support.servers import REPOSITORY

NEEDED = ("cargo", "debootstrap", "dpkg-deb")


def require_tools() -> None:
    if os.getuid() != 0 or not all(map(shutil.which, NEEDED)):
        pytest.skip(f"needs root and {', '.join(NEEDED)}")


@pytest.fixture
def debian(tmp_path: Path) -> Path:
    """The root of a new Debian 12, without Python."""
    require_tools()
    root = tmp_path / "debian"
    subprocess.run(["debootstrap", "--variant=minbase", "bookworm", str(root)], check=True)
    return root


@pytest.fixture(scope="session")
def package(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The Debian package as `make dist` builds it."""
    require_tools()
    pytest.importorskip("ziglang", reason="`make dist` installs it")
    dist = tmp_path_factory.mktemp("package") / "dist"
    target = f"--target={os.uname().machine}-unknown-linux-gnu"
    command = [sys.executable, "tools/release.py", target, f"--out={dist}"]
    subprocess.run(command, cwd=REPOSITORY, check=True)
    return next(dist.glob("*.deb"))
