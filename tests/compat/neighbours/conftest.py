"""Foreign packages, each test run fetched into one environment below `.build` and never committed.

Where they cannot be had (no network, no package for this Python), the tests skip and say so.
"""

import os
import shutil
import subprocess
import sys
import venv
from pathlib import Path

import pytest

from corum.common.files import locked
from support.servers import REPOSITORY, Program, plain_environment

PACKAGES = ("python-etcd==0.4.5", "patroni[etcd]", "psycopg2-binary", "pyOpenSSL", "pytest")
FOLDER = REPOSITORY / ".build" / "neighbours"
INSTALL_TIMEOUT_S = 300


class Foreign:
    """A Python with the neighbours, and with our `etcd` on its PATH."""

    def __init__(self, folder: Path, program: Program) -> None:
        self.folder = folder
        self.python = folder / "bin" / "python"
        self._program = program

    def environment(self, **more: str) -> dict[str, str]:
        ours = str(Path(self._program.argv[0]).parent)
        path = os.pathsep.join([ours, os.environ.get("PATH", "")])
        return plain_environment({"PATH": path, **more})

    def run(self, *words: str, timeout_s: float = 60, **more: str) -> str:
        """Run a Python program and return its output; the test fails if the program does."""
        argv = [str(self.python), *words]
        done = subprocess.run(
            argv, env=self.environment(**more), capture_output=True, text=True, timeout=timeout_s
        )
        assert done.returncode == 0, f"{done.stdout[-6_000:]}\n{done.stderr[-6_000:]}"
        return done.stdout


def install(folder: Path, packages: tuple[str, ...]) -> Path:
    """Make an environment with these packages, unless it exists."""
    folder.parent.mkdir(exist_ok=True)
    with locked(folder.parent):  # tests run side by side
        return _install(folder, packages)


def _install(folder: Path, packages: tuple[str, ...]) -> Path:
    stamp = folder / "installed"
    wanted = f"{sys.version}\n{packages}\n"
    if not stamp.exists() or stamp.read_text() != wanted:
        shutil.rmtree(folder, ignore_errors=True)
        venv.create(folder, with_pip=True)
        argv = [str(folder / "bin" / "python"), "-m", "pip", "install", "-q", *packages]
        try:
            done = subprocess.run(argv, capture_output=True, text=True, timeout=INSTALL_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            pytest.skip("the neighbours' packages did not come in time")
        if done.returncode:
            pytest.skip(f"the neighbours' packages cannot be had: {done.stderr[-300:]}")
        stamp.write_text(wanted)
    return folder


@pytest.fixture(scope="session")
def installed(request: pytest.FixtureRequest) -> Path:
    """The environment; made at the first `--long` run."""
    if not request.config.getoption("--long"):
        pytest.skip("foreign packages: --long")
    return install(FOLDER, PACKAGES)


@pytest.fixture
def foreign(installed: Path, our_program: Program) -> Foreign:
    return Foreign(installed, our_program)
