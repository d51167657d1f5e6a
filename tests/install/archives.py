"""Unpacks archives, and fetches the old or foreign systems that they are tested on."""

import subprocess
from pathlib import Path

import pytest

from support.servers import REPOSITORY
from support.tools import need


def unpack(archive: Path, folder: Path) -> Path:
    """Return the archive's one folder."""
    folder.mkdir()
    subprocess.run(["tar", "-xzf", archive, "-C", folder], check=True)
    (top,) = folder.iterdir()
    assert archive.name == f"{top.name}.tar.gz"
    return top


def conda(name: str, *words: str) -> Path:
    """Install packages of conda-forge into .build/cross/NAME, unless that is done."""
    need("micromamba")
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(REPOSITORY / "tools")
        import steps
    return steps.conda(REPOSITORY / ".build/cross" / name, *words)
