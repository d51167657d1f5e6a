"""Build the files of a release into dist/: an sdist, wheels and Debian packages (`make dist`).

Zig, a package of PyPI, links the wheels, so that they run on systems older than the one that built
them. `--target` names other targets than this machine with glibc.

The glibc wheel for this machine also gets the compiled modules, for every supported Python.
"""

from __future__ import annotations

import argparse
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import debian_package
from record_commit import record_commit

ROOT: Final = Path(__file__).resolve().parent.parent
COMPILED: Final = ROOT / "src/corum/_compiled"
# The Debian package lacks the newest Python until all dependencies have wheels for it.
PYTHONS: Final = (*debian_package.PYTHONS, "3.15")
# Rust's name of each target, and the platform tag that its wheel gets. maturin refuses to write
# the tag if the library needs a newer libc.
TARGETS: Final = {
    "x86_64-unknown-linux-gnu": "manylinux_2_28",
    "aarch64-unknown-linux-gnu": "manylinux_2_28",
    "x86_64-unknown-linux-musl": "musllinux_1_2",
    "aarch64-unknown-linux-musl": "musllinux_1_2",
}


def missing_tools(targets: Sequence[str]) -> list[str]:
    """Return one sentence for each thing that a build for `targets` lacks."""
    if shutil.which("cargo") is None:
        return ["Rust is missing: install it with rustup."]
    missing = []
    zig = [sys.executable, "-m", "ziglang", "version"]
    if subprocess.run(zig, capture_output=True, check=False).returncode:
        missing.append("Zig is missing: run `make dist`, which installs it into .venv.")
    if shutil.which("dpkg-deb") is None:
        missing.append("dpkg-deb is missing: install your system's package dpkg.")
    missing += [
        f"Rust cannot build for {target}: run `rustup target add {target}`, "
        'or name the targets to build with `make dist TARGETS="..."`.'
        for target in targets
        if not _has_target(target)
    ]
    if shutil.which("micromamba") is None:
        missing += [
            f"Python {version} is missing: install it with venv, or install micromamba to fetch it."
            for version in PYTHONS
            if not _is_installed(version)
        ]
    return missing


def _has_target(target: str) -> bool:
    """Whether Rust's standard library is there for the target; rustup is asked to install it."""
    if shutil.which("rustup"):
        add = subprocess.run(["rustup", "target", "add", target], capture_output=True, check=False)
        if add.returncode == 0:
            return True
    where = ["rustc", "--print", "target-libdir", "--target", target]
    found = subprocess.run(where, capture_output=True, text=True, check=False)
    return found.returncode == 0 and any(Path(found.stdout.strip()).glob("libstd-*"))


def compile_modules(target: str) -> None:
    """Leave only those compiled modules in the source tree that belong into this target's wheel."""
    shutil.rmtree(COMPILED, ignore_errors=True)
    machine = os.uname().machine
    if target != f"{machine}-unknown-linux-gnu":
        print("  runs interpreted: this machine has no Python for that target")
        return
    glibc = f"{machine}-linux-gnu.2.{debian_package.GLIBC_MINOR_MAX}"
    cc = shlex.join([sys.executable, "-m", "ziglang", "cc", "-s", "-target", glibc])
    for version in PYTHONS:
        with tempfile.TemporaryDirectory() as folder:
            python = _python_with_mypyc(version, Path(folder, "environment"))
            command = [python, ROOT / "tools/compile_modules.py"]
            subprocess.run(command, env=os.environ | {"CC": cc}, check=True)


def _is_installed(version: str) -> bool:
    check = [f"python{version}", "-c", "import ensurepip"]
    is_found = shutil.which(check[0]) is not None
    return is_found and not subprocess.run(check, capture_output=True, check=False).returncode


def _python_with_mypyc(version: str, folder: Path) -> Path:
    """Make an environment in `folder`, with the installed Python or else with conda-forge's."""
    if _is_installed(version):
        subprocess.run([f"python{version}", "-m", "venv", folder], check=True)
    else:
        create = ["micromamba", "create", "--quiet", "--yes", "--channel=conda-forge"]
        subprocess.run([*create, "--prefix", folder, f"python={version}", "pip"], check=True)
    python = folder / "bin/python"
    needed = subprocess.check_output([python, ROOT / "tools/requirements.py", "native"], text=True)
    pip = [python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check"]
    subprocess.run([*pip, "-c", ROOT / "tools/constraints.txt", *needed.splitlines()], check=True)
    return python


def build_wheel(target: str, out: Path) -> Path:
    """Build the wheel of one target, for every Python from 3.11 on, and return its path."""
    folder = out / target
    link = ["--zig", "--target", target, "--compatibility", TARGETS[target]]
    _maturin(["build", "--quiet", "--release", *link], folder)
    (built,) = folder.glob("*.whl")
    wheel = built.replace(out / built.name)
    folder.rmdir()
    return wheel


def build_sdist(out: Path) -> None:
    _maturin(["sdist"], out)


def _maturin(command: Sequence[str], out: Path) -> None:
    # maturin looks for Zig in the Python that is first on the PATH.
    environment = os.environ | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    words = [sys.executable, "-m", "maturin", *command, "--out", str(out)]
    subprocess.run(words, cwd=ROOT, env=environment, check=True)


def main(words: Sequence[str] | None = None) -> int:
    """Build everything; returns the exit status."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--target", action="append", choices=TARGETS, help="default: this machine")
    parser.add_argument("--out", type=Path, default=ROOT / "dist", help="default: dist")
    given = parser.parse_args(words)
    targets = given.target or [f"{os.uname().machine}-unknown-linux-gnu"]
    if missing := missing_tools(targets):
        print("\n".join(missing), file=sys.stderr)
        return 1
    given.out.mkdir(parents=True, exist_ok=True)
    record_commit()
    print("sdist", flush=True)
    build_sdist(given.out)
    for target in targets:
        print(f"wheel for {target}", flush=True)
        compile_modules(target)
        wheel = build_wheel(target, given.out)
        if target.endswith("-gnu"):
            print(f"Debian package for {target}", flush=True)
            debian_package.build(wheel, given.out)
    print("\n".join(sorted(str(path) for path in given.out.iterdir())))
    return 0


if __name__ == "__main__":
    sys.exit(main())
