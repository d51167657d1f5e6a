"""Virtual environments for other Python clients of etcd, whose dependencies conflict with ours."""

import subprocess
import sys
from pathlib import Path

from support.servers import REPOSITORY

PACKAGES = {
    "etcd3": ["etcd3==0.12.0", "protobuf<4"],  # its generated code works with no newer protobuf
    "aetcd": ["aetcd==1.0.0"],
}


def python_with(library: str, base: str | None = None) -> Path:
    """Return a Python that has the library, made from `base` at the first use."""
    folder = REPOSITORY / ".build/clients" / library
    python = folder / "bin/python"
    if not (folder / "installed").exists():
        subprocess.run([base or sys.executable, "-m", "venv", "--without-pip", folder], check=True)
        pip = [sys.executable, "-m", "pip", "--python", python, "install", "--quiet"]
        subprocess.run([*pip, *PACKAGES[library]], check=True)
        (folder / "installed").touch()
    return python
