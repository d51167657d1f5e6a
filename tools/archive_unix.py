"""The steps of `archive.py` that Linux and macOS share."""

from __future__ import annotations

import subprocess
import sys
import tarfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from steps import ROOT

SOURCES: Final = ROOT / "tools/archive_files"
INSTALLED: Final = "/opt/corum/current"
"""Where install-service puts the archive's folder."""
RELOCATED: Final = f"--relocate-prefix={INSTALLED}/runtime"
"""For micromamba. OpenSSL reads its settings and CAs below the prefix, so root must own that."""


def add_launchers(top: Path, commands: Sequence[str], python: str, target: str) -> None:
    """Compile runtime/bin/python3 and the commands. `target` is Zig's name of the system."""
    for command in ("", *commands):
        names = {"PYTHON": f"python{python}", "FOLDER": top.name, "COMMAND": command}
        words = [sys.executable, "-m", "ziglang", "cc", "-s", "-O2", "-target", target]
        words += [f'-D{name}="{text}"' for name, text in names.items()]
        file = top / (command or "runtime/bin/python3")
        subprocess.run([*words, SOURCES / "launcher.c", "-o", file], check=True)
    for command in commands:
        (top / "runtime/bin" / command).symlink_to(f"../../{command}")  # as in a venv


def pack(top: Path, out: Path) -> Path:
    path = out / f"{top.name}.tar.gz"
    with tarfile.open(path, "w:gz", compresslevel=6) as archive:
        archive.add(top, top.name, filter=_readable_by_all)
    return path


def _readable_by_all(entry: tarfile.TarInfo) -> tarfile.TarInfo:
    entry.uid = entry.gid = 0
    entry.uname = entry.gname = "root"
    entry.mode = 0o755 if entry.mode & 0o100 else 0o644
    entry.mtime = int(entry.mtime)  # a fraction would take a further header for each file
    return entry
