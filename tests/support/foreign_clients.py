"""Virtual environments for other Python clients of etcd, whose dependencies conflict with ours."""

import subprocess
import sys
from pathlib import Path

from corum.common.files import locked
from support.servers import REPOSITORY

PACKAGES = {
    # Its generated code works with no newer protobuf, and its locks with no newer tenacity.
    "etcd3": ["etcd3==0.12.0", "protobuf<4", "tenacity<7"],
    "openapi": ["openapi-python-client>=0.26,<1"],
    "aetcd": ["aetcd==1.0.0"],
    "ansible": ["ansible==15.1.0"],
    "apscheduler": ["apscheduler==3.11.4"],
}


def python_with(library: str, base: str | None = None) -> Path:
    """Return a Python that has the library, made from `base` at the first use."""
    folder = REPOSITORY / ".build/clients" / library
    folder.mkdir(parents=True, exist_ok=True)
    with locked(folder):  # tests run side by side
        return _installed(folder, library, base)


def _installed(folder: Path, library: str, base: str | None) -> Path:
    python = folder / "bin/python"
    installed = folder / "installed"
    wanted = " ".join(PACKAGES[library])
    if not installed.exists() or installed.read_text() != wanted:
        subprocess.run([base or sys.executable, "-m", "venv", "--without-pip", folder], check=True)
        pip = [sys.executable, "-m", "pip", "--python", python, "install", "--quiet"]
        subprocess.run([*pip, *PACKAGES[library]], check=True)
        installed.write_text(wanted)
    return python
