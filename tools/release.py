"""Build a release into dist/: an sdist, wheels, Debian packages and archives (`make dist`).

Zig, a package of PyPI, links the wheels, so that they run on systems older than the one that built
them, and on other processors. The default targets are x86_64 and aarch64 with glibc. Their wheels
also get the compiled modules, for every supported Python.
"""

from __future__ import annotations

import argparse
import hashlib
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

import archive
import cross
import debian_package
from record_commit import record_commit
from requirements import SETTINGS
from steps import Stamp, StepFailed, conda

ROOT: Final = Path(__file__).resolve().parent.parent
COMPILED: Final = ROOT / "src/corum/_compiled"
RECIPE: Final = (
    *("pyproject.toml", "tools/constraints.txt"),
    *("tools/compile_modules.py", "tools/mypyc_source.py"),
)
"""The files that say how modules are compiled."""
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


def missing_tools() -> list[str]:
    """Return one sentence for each thing that a build lacks."""
    if shutil.which("cargo") is None:
        return ["Rust is missing: install it with rustup."]
    missing = []
    zig = [sys.executable, "-m", "ziglang", "version"]
    if subprocess.run(zig, capture_output=True, check=False).returncode:
        missing.append("Zig is missing: run `make dist`, which installs it into .venv.")
    if shutil.which("dpkg-deb") is None:
        missing.append("dpkg-deb is missing: install your system's package dpkg.")
    if shutil.which("micromamba") is None:
        missing.append("micromamba is missing: install it. It fetches the archives' Python.")
    return missing


def compile_modules(target: str, pythons: Sequence[str]) -> list[Path]:
    """Return the folders of a wheel's compiled modules. They are kept for the next build."""
    if not target.endswith("-gnu"):
        print("  runs interpreted: conda-forge has no Python for that target")
        return []
    machine = target.partition("-")[0]
    glibc = f"{machine}-linux-gnu.2.{debian_package.GLIBC_MINOR_MAX}"
    cc = shlex.join([sys.executable, "-m", "ziglang", "cc", "-s", "-target", glibc])
    compiler = {"CC": cc, "CFLAGS": f"-O2 {os.environ.get('CFLAGS', '')}"}
    folders = []
    for version in pythons:
        options = []
        if machine != os.uname().machine:  # mypyc writes the same C for both machines
            if version not in debian_package.PYTHONS:
                print(f"  runs interpreted on Python {version}, until its dependencies have wheels")
                continue
            options = [
                f"--machine={machine}",
                f"--headers={cross.python_headers(version, machine)}",
            ]
        out = cross.FOLDER / f"compiled-{version}-{machine}"
        recipe = Stamp(out.name, *compiler.values(), *map(ROOT.joinpath, RECIPE))
        if not recipe.is_current():  # the script itself notices changed sources
            shutil.rmtree(out, ignore_errors=True)
            recipe.finish()
        with tempfile.TemporaryDirectory() as folder:
            python = _python_with_mypyc(version, Path(folder, "environment"))
            command = [python, ROOT / "tools/compile_modules.py", f"--out={out}", *options]
            subprocess.run(command, env=os.environ | compiler, check=True)
        folders += out.iterdir()
    return folders


def _is_installed(version: str) -> bool:
    check = [f"python{version}", "-c", "import ensurepip"]
    is_found = shutil.which(check[0]) is not None
    return is_found and not subprocess.run(check, capture_output=True, check=False).returncode


def _python_with_mypyc(version: str, folder: Path) -> Path:
    """Make an environment in `folder`, with the installed Python or else with conda-forge's."""
    if _is_installed(version):
        subprocess.run([f"python{version}", "-m", "venv", folder], check=True)
    else:
        conda(folder, f"python={version}", "pip")
    python = folder / "bin/python"
    needed = subprocess.check_output([python, ROOT / "tools/requirements.py", "native"], text=True)
    pip = [python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check"]
    subprocess.run([*pip, "-c", ROOT / "tools/constraints.txt", *needed.splitlines()], check=True)
    return python


def build_wheel(target: str, out: Path, environment: Mapping[str, str]) -> Path:
    """Build the wheel of one target, for every Python from 3.11 on, and return its path."""
    folder = out / target
    link = ["--zig", "--target", target, "--compatibility", TARGETS[target]]
    _maturin(["build", "--quiet", "--release", *link], folder, environment)
    (built,) = folder.glob("*.whl")
    wheel = built.replace(out / built.name)
    folder.rmdir()
    return wheel


def _maturin(command: Sequence[str], out: Path, given: Mapping[str, str]) -> None:
    # maturin looks for Zig in the Python that is first on the PATH.
    environment = {**given, "PATH": f"{Path(sys.executable).parent}:{given['PATH']}"}
    words = [sys.executable, "-m", "maturin", *command, "--out", str(out)]
    subprocess.run(words, cwd=ROOT, env=environment, check=True)


def build(targets: Sequence[str], pythons: Sequence[str], out: Path) -> None:
    """Raises StepFailed."""
    environments = {target: cross.rust_for(target) for target in targets}  # before the long part
    out.mkdir(parents=True, exist_ok=True)
    for old in out.glob("corum[-_]*"):  # the Containerfile must find only one version
        if SETTINGS["project"]["version"] not in old.name:
            old.unlink()
    record_commit()
    print("sdist", flush=True)
    _maturin(["sdist"], out, os.environ)
    # This machine comes last, so that the checkout keeps its compiled modules.
    for target in sorted(targets, key=f"{os.uname().machine}-unknown-linux-gnu".__eq__):
        print(f"wheel for {target}", flush=True)
        folders = compile_modules(target, pythons)
        shutil.rmtree(COMPILED, ignore_errors=True)
        for folder in folders:
            shutil.copytree(folder, COMPILED / folder.name)
        wheel = build_wheel(target, out, environments[target])
        if target.endswith("-gnu"):
            print(f"Debian package for {target}", flush=True)
            debian_package.build(wheel, out)
            if archive.PYTHON in pythons:
                print(f"archive for {target}", flush=True)
                archive.build(wheel, out)
            else:
                print(f"no archive for {target}: it needs the modules for Python {archive.PYTHON}")
    write_checksums(out)


def write_checksums(out: Path) -> None:
    """Write SHA256SUMS, for `sha256sum --check`."""
    files = sorted(filter(Path.is_file, out.glob("corum[-_]*")))
    lines = [f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}\n" for file in files]
    (out / "SHA256SUMS").write_text("".join(lines))


def main(words: Sequence[str] | None = None) -> int:
    """Build everything; returns the exit status."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--target", action="append", choices=TARGETS, help="default: with glibc")
    parser.add_argument("--python", action="append", choices=PYTHONS, help="compile only for this")
    parser.add_argument("--out", type=Path, default=ROOT / "dist", help="default: dist")
    given = parser.parse_args(words)
    try:
        if missing := missing_tools():
            raise StepFailed("\n".join(missing))
        targets = given.target or [target for target in TARGETS if target.endswith("-gnu")]
        build(targets, given.python or PYTHONS, given.out.resolve())
    except StepFailed as error:
        print(error, file=sys.stderr)
        return 1
    print("\n".join(sorted(str(path) for path in given.out.iterdir())))
    return 0


if __name__ == "__main__":
    sys.exit(main())
