"""The files of a release, and a clean Debian."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from corum.common.versions import CORUM_VERSION
from support.servers import REPOSITORY
from support.tools import missing, need


@pytest.fixture
def debian(tmp_path: Path) -> Path:
    return new_debian(tmp_path / "debian")


def new_debian(root: Path) -> Path:
    """Make the root of a new Debian 12, without Python."""
    if os.getuid() != 0:
        missing("root")
    subprocess.run([need("debootstrap"), "--variant=minbase", "bookworm", root], check=True)
    return root


@pytest.fixture(scope="session")
def dist(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The folder that `make dist` writes. CORUM_TEST_DIST names one that is built already."""
    if built := os.environ.get("CORUM_TEST_DIST"):
        return Path(built)
    pytest.importorskip("ziglang", reason="`make dist` installs it")
    folder = tmp_path_factory.mktemp("package") / "dist"
    command = [sys.executable, "tools/release.py", f"--out={folder}"]
    subprocess.run(command, cwd=REPOSITORY, check=True)
    return folder


@pytest.fixture(scope="session")
def package(dist: Path) -> Path:
    """The Debian package for this machine."""
    architecture = subprocess.check_output([need("dpkg"), "--print-architecture"], text=True)
    return dist / f"corum_{CORUM_VERSION}_{architecture.strip()}.deb"
