"""The steps of `archive.py` that are specific to Linux. Either processor builds for both."""

from __future__ import annotations

import re
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import archive_unix
import cross
import debian_package
from archive_unix import INSTALLED, RELOCATED, SOURCES
from debian_package import ARCHITECTURES, GLIBC_MINOR_MAX
from steps import StepFailed, conda

GLIBC: Final = re.compile(r"(lib(c|m|dl|rt|util|pthread)|ld-linux-[\w-]+)\.so\.\d")
SQLITE: Final = {"x86_64": "3.54.1=h0737f62_100", "aarch64": "3.51.2=h022381a_0"}
"""conda-forge's builds that do not link ICU, whose tables would be too large to ship."""
UNIT_MARK: Final = "# Written by corum's install-service. To change it, use `systemctl edit`.\n"


class Linux:
    """An `archive.System`."""

    def __init__(self, machine: str, python: str) -> None:
        self.name = f"linux-{ARCHITECTURES[machine]}"
        self.library = f"lib/python{python}"
        self._machine = machine
        self._python = python
        self._platform = cross.conda_platform(machine)

    def fetch_python(self) -> Path:
        folder = cross.FOLDER / f"runtime-{self._python}-{self._machine}"
        packages = [f"python={self._python}", f"libsqlite={SQLITE[self._machine]}"]
        packages.append("libstdcxx")  # protobuf links it
        return conda(folder, f"--platform={self._platform}", RELOCATED, "--no-pyc", *packages)

    def fetch_wheels(self, wheel: Path, folder: Path) -> list[Path]:
        return debian_package.download(wheel, self._machine, folder, [self._python])

    def add_binaries(self, python: Path, runtime: Path) -> None:
        """The interpreter's RPATH is runtime/lib, which also serves every module that it loads."""
        (runtime / "bin").mkdir()
        interpreter = Path(shutil.copy(python / f"bin/python{self._python}", runtime / "bin"))
        files = [interpreter, *runtime.rglob("*.so"), *runtime.rglob("*.so.*")]
        present = {file.name for file in files}
        while files:
            file = files.pop()
            for name in self._libraries_of(file) - present:
                if not (python / "lib" / name).exists():
                    raise StepFailed(f"{file.name} needs {name}, which the archive's Python lacks.")
                files.append(Path(shutil.copy(python / "lib" / name, runtime / "lib")))
                present.add(name)
            self._binutil("strip", "--strip-unneeded", file)

    def _libraries_of(self, file: Path) -> set[str]:
        """Return what a binary links beside glibc. Raises StepFailed if it needs a newer glibc."""
        listing = self._binutil("readelf", "--wide", "--dynamic", "--version-info", file)
        minor = max(map(int, re.findall(r"Name: GLIBC_2\.(\d+)", listing)), default=0)
        if minor > GLIBC_MINOR_MAX:
            raise StepFailed(f"{file.name} needs glibc 2.{minor}, not 2.{GLIBC_MINOR_MAX}.")
        needed = re.findall(r"\(NEEDED\).*\[(.*)\]", listing)
        return {name for name in needed if not GLIBC.fullmatch(name)}

    def _binutil(self, name: str, *words: str | Path) -> str:
        tools = conda(cross.FOLDER / f"binutils-{self._machine}", f"binutils_impl_{self._platform}")
        program = tools / f"bin/{self._machine}-conda-linux-gnu-{name}"
        return subprocess.check_output([program, *words], env={"LC_ALL": "C"}, text=True)

    def add_commands(self, top: Path, commands: Sequence[str]) -> None:
        target = f"{self._machine}-linux-gnu.2.{GLIBC_MINOR_MAX}"
        archive_unix.add_launchers(top, commands, self._python, target)
        add_service(top)

    def pack(self, top: Path, out: Path) -> Path:
        return archive_unix.pack(top, out)


def add_service(top: Path) -> None:
    """Add install-service, and the Debian package's units with the archive's paths."""
    shutil.copy(SOURCES / "install-service", top)
    folder = top / "service"
    folder.mkdir()
    for name in ("claim-disk", "default"):
        shutil.copy(debian_package.SOURCES / name, folder)
    for unit in (
        *debian_package.SOURCES.glob("*.service"),
        *debian_package.SOURCES.glob("*.timer"),
    ):
        text = unit.read_text().replace("/usr/bin/corum", f"{INSTALLED}/corum")
        text = text.replace("/usr/lib/corum/", f"{INSTALLED}/service/")
        (folder / unit.name).write_text(UNIT_MARK + text)
