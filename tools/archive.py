"""Make an archive that brings its own Python: `python tools/archive.py WHEEL` writes it into dist/.

As in etcd's archives, the commands are at the top of its one folder. runtime/ holds conda-forge's
Python, which is built with profiles and link-time optimisation, and corum with all extras. A
`System` does the steps that differ between operating systems (decision 22).
"""

from __future__ import annotations

import argparse
import hashlib
import importlib.metadata
import json
import os
import shutil
import subprocess
import sys
import tempfile
import zipfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final, Protocol

import archive_licenses
import archive_windows
import cross
import debian_package
from archive_linux import Linux
from archive_macos import PROCESSORS, MacOS
from corum.api.http import openapi
from steps import ROOT, StepFailed

PYTHON: Final = "3.11"
COMMANDS: Final = ("etcd", "etcdctl", "etcdutl", "corum")
UNUSED: Final = (
    *("site-packages", "__pycache__", "config-*", "ensurepip", "venv", "lib2to3", "distutils"),
    *("test", "_test*", "_ctypes_test*", "xx*", "_xx*", "pydoc_data", "*.orig"),
    *("tkinter", "_tkinter*", "idlelib", "turtle*", "curses", "_curses*", "readline.*.so"),
    *("nis.*", "_crypt.*"),
)
"""The parts of Python's library that are left out, and with them the libraries that they link."""
SCRIPT: Final = """\
import sys

from {module} import {function}

sys.argv[0] = __file__[: -len("runtime/commands/{name}")] + "{name}"
sys.exit({function}())
"""
"""What a launcher runs. The commands find each other beside `sys.argv[0]`."""


class System(Protocol):
    """One operating system on one kind of processor, with one version of Python."""

    name: str
    """As in the names of etcd's archives: linux-amd64."""
    library: str
    """The folder of Python's library, both in conda-forge's Python and in runtime/."""

    def fetch_python(self) -> Path:
        """Return the folder of conda-forge's Python for this system."""

    def fetch_wheels(self, wheel: Path, folder: Path) -> list[Path]:
        """Return corum's wheel and those of all that it needs."""

    def add_binaries(self, python: Path, runtime: Path) -> None:
        """Add the interpreter, and the shared libraries that the files in `runtime` need."""

    def add_commands(self, top: Path, commands: Sequence[str]) -> None:
        """Add a launcher for each script in runtime/commands, and the service if there is one."""

    def pack(self, top: Path, out: Path) -> Path:
        """Write the archive into `out`, and return its path."""


def system_of(wheel: Path, python: str) -> System:
    """Raises StepFailed."""
    for machine in debian_package.ARCHITECTURES:
        if "manylinux" in wheel.name and wheel.stem.endswith(machine):
            return Linux(machine, python)
    for machine in PROCESSORS:
        if "macosx" in wheel.name and wheel.stem.endswith(machine):
            return MacOS(machine, python)
    if wheel.stem.endswith(archive_windows.PLATFORM):
        return archive_windows.Windows(python)
    raise StepFailed(f"The system of {wheel.name} has no archive. Use a wheel of `make dist`.")


def build(wheel: Path, out: Path, python: str | None = None) -> Path:
    """Write the archive for the system of `wheel` into `out`. Raises StepFailed."""
    if python is None:
        python = archive_windows.PYTHON if archive_windows.PLATFORM in wheel.name else PYTHON
    system, version = system_of(wheel, python), wheel.name.split("-")[1]
    fetched = system.fetch_python()
    with tempfile.TemporaryDirectory() as folder:
        top = Path(folder, f"corum-{version}-{system.name}")
        library = top / "runtime" / system.library
        site = library / "site-packages"
        shutil.copytree(fetched / system.library, library, ignore=shutil.ignore_patterns(*UNUSED))
        shutil.copy(ROOT / "tools/archive_files/sitecustomize.py", library)
        for needed in system.fetch_wheels(wheel, Path(folder)):
            with zipfile.ZipFile(needed) as files:
                files.extractall(site)
        _keep_compiled_modules(site, python)
        system.add_binaries(fetched, top / "runtime")
        _add_scripts(top / "runtime/commands", site)
        system.add_commands(top, COMMANDS)
        _add_documents(top)
        archive_licenses.add(top, fetched, site)
        (top / "RELEASE").write_text(f"{version}-{_digest(top)}\n")
        _add_bytecode(top, library, python)
        return system.pack(top, out)


def _keep_compiled_modules(site: Path, python: str) -> None:
    """Delete those of other Pythons."""
    for folder in site.glob("corum/_compiled/*"):
        if folder.name.split("-")[1] != python.replace(".", ""):
            shutil.rmtree(folder)
    if not any(site.glob("corum/_compiled/*")):
        print(f"  runs interpreted: the wheel is not compiled for Python {python}", file=sys.stderr)


def _add_scripts(folder: Path, site: Path) -> None:
    folder.mkdir()
    (info,) = site.glob("corum-*.dist-info")
    entries = importlib.metadata.PathDistribution(info).entry_points
    for name in COMMANDS:
        entry = entries[name]
        (folder / name).write_text(
            SCRIPT.format(name=name, module=entry.module, function=entry.attr)
        )


def _add_documents(top: Path) -> None:
    shutil.copytree(ROOT / "docs", top / "docs")
    for name in ("README.md", "CHANGELOG.md", "LICENSE"):
        shutil.copy(ROOT / name, top)
    (top / "openapi.json").write_text(json.dumps(openapi.document(), indent=2) + "\n")


def _digest(top: Path) -> str:
    """Tell builds of one version apart, so that installing another one is an upgrade."""
    digest = hashlib.sha256()
    for file in sorted(filter(Path.is_file, top.rglob("*"))):
        digest.update(os.fsencode(file.relative_to(top)))
        digest.update(file.read_bytes())
    return digest.hexdigest()[:8]


def _add_bytecode(top: Path, library: Path, python: str) -> None:
    """Without it, each start from a read-only folder would compile the modules again.

    It is the same on all systems. It does not depend on the files' times, which a copy changes.
    """
    own = cross.own_python(python)
    options = ["-q", "-j0", "--invalidation-mode=unchecked-hash", "-s", top]
    options += ["-x", "/pygments/lexers/"]  # a megabyte that rich requires, and corum never imports
    subprocess.run([own, "-I", "-m", "compileall", *options, library], check=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("wheel", type=Path, help="a wheel that `make dist` has built")
    parser.add_argument("--python", choices=debian_package.PYTHONS)
    parser.add_argument("--out", type=Path, default=ROOT / "dist", help="default: dist")
    given = parser.parse_args()
    given.out.mkdir(parents=True, exist_ok=True)
    try:
        print(build(given.wheel, given.out, given.python))
    except StepFailed as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
