"""Test the wheel and the zip for Windows under Wine: `python tools/wine.py [PYTEST ARGUMENTS]`.

Without arguments, it runs tests/windows/tests.txt in a virtual environment with the wheel, and then
the tutorial with the zip's commands. Wine runs in a network namespace of its own. Its files are in
.build/wine, and are set up again when a package has changed.
"""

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

import archive_windows
import cross
import wheels
from steps import BUILD, ROOT, Stamp, StepFailed, locked

FOLDER: Final = BUILD / "wine"
PREFIX: Final = FOLDER / "prefix"
BASE: Final = FOLDER / "python"
VENV: Final = FOLDER / "venv"
UNPACKED: Final = FOLDER / "größere tools"  # as in many users' folders
COMMANDS: Final = FOLDER / "commands"
FOR_TESTS: Final = (
    *("pytest", "colorama", "pytest-timeout", "pytest-xdist", "hypothesis", "websockets"),
    *("gevent", "cffi", "grpcio", "pydantic"),
)
ISOLATED: Final = ("unshare", "--map-root-user", "--net", "bash", "-c")
START_SERVER: Final = """
wineserver --foreground --persistent &
trap 'wineserver --kill || true' EXIT
sleep 1
wine cmd /c exit 2> /dev/null
"""
"""Left alone, Wine boots again after each command, and is scheduled apart from its server."""
SESSION: Final = f'set -eo pipefail; ip link set lo up; {START_SERVER} wine "$@" 2>&1 | cat'
COMMAND: Final = """#!/bin/bash
exec 3> >(cat)
printer=$!
: | wine {program} "$@" 2> >(exec cat >&2 3>&-) >&3 3>&- &
trap 'kill $!; wait $!' TERM
wait $!
status=$?
exec 3>&-
wait $printer
exit $status
"""
"""Python under Wine cannot use a file that a Linux shell has opened, so it gets pipes."""
RANDOM_BYTES: Final = """
unsigned char SystemFunction036(void *, unsigned long);
__declspec(dllexport) int ProcessPrng(void *bytes, unsigned long long size) {
    return SystemFunction036(bytes, size);
}
"""
"""A function of Windows 10 that Rust's library needs, and that Wine 8 lacks."""
SITE_CUSTOMIZE: Final = """
import _winapi, sys
del _winapi.CopyFile2
sys.modules["_wmi"] = None
"""
"""These abort under Wine 8. `shutil` and `platform` can do without them."""


def _variables() -> dict[str, str]:
    kept = {name: text for name, text in os.environ.items() if not name.startswith("PYTHON")}
    return kept | {
        "WINEPREFIX": str(PREFIX),
        "WINEDEBUG": "-all",
        # Each `stat` would ask the mount manager, which is another process.
        "WINEDLLOVERRIDES": "mscoree,mshtml,winemenubuilder.exe,mountmgr.sys=",
        "LC_ALL": "C.UTF-8",
        "CORUM_TEST_ZIP": f"Z:{UNPACKED}",
    }


def _run(words: Sequence[str | Path], **more: str) -> int:
    """Run a command that uses Wine, and then end this prefix's server, which holds its sockets."""
    variables = _variables() | more
    try:
        return subprocess.call(words, env=variables, cwd=ROOT, stdin=subprocess.DEVNULL)
    finally:
        for option in ("--kill", "--wait"):
            subprocess.call(["wineserver", option], env=variables)


def wine(*words: str | Path) -> int:
    return _run([*ISOLATED, SESSION, "-", *words])


def _require(*words: str | Path) -> None:
    if wine(*words):
        raise StepFailed(f"Under Wine, this failed: {shlex.join(map(str, words))}")


def _make_prefix() -> None:
    _require("winecfg", "-v", "win10")
    library = PREFIX / "drive_c/windows/system32/bcryptprimitives.dll"
    if not library.exists():
        (source := FOLDER / "random_bytes.c").write_text(RANDOM_BYTES)
        archive_windows.compile_c(source, library, "-shared", "-ladvapi32")


def _make_environment(wheel: Path) -> None:
    """Unpack the dependencies from outside, which is much faster than pip under Wine."""
    fetched = archive_windows.Windows().fetch_python()
    # Wine has a C runtime of its own. `lib` is for Linux, and would hide `Lib`.
    unused = shutil.ignore_patterns("api-ms-*", "ucrtbase.dll", "*.pdb", "lib")
    shutil.copytree(fetched, BASE, ignore=unused)
    for library in BASE.glob("Library/bin/*.dll"):
        shutil.copy(library, BASE)
    (BASE / "Lib/sitecustomize.py").write_text(SITE_CUSTOMIZE)
    _require(BASE / "python.exe", "-m", "venv", "--without-pip", f"Z:{VENV}")
    more = ("pip", *archive_windows.ONLY_HERE, *FOR_TESTS)
    with tempfile.TemporaryDirectory() as folder:
        for file in wheels.download(wheel, [archive_windows.PLATFORM], Path(folder), more=more):
            if file.name != wheel.name:
                shutil.unpack_archive(file, VENV / "Lib/site-packages", "zip")


def _unpack(archive: Path) -> None:
    """Also write a Linux command for each of the zip's, for the tutorial's shell."""
    shutil.rmtree(UNPACKED, ignore_errors=True)
    shutil.unpack_archive(archive, FOLDER)
    (FOLDER / archive.stem).rename(UNPACKED)
    COMMANDS.mkdir(exist_ok=True)
    for program in UNPACKED.glob("*.exe"):
        script = COMMANDS / program.stem
        script.write_text(COMMAND.format(program=shlex.quote(str(program))))
        script.chmod(0o755)


def set_up(dist: Path) -> None:
    """Raises StepFailed."""
    wheel = next(dist.glob(f"corum-*-{archive_windows.PLATFORM}.whl"), None)
    archive = next(dist.glob("corum-*-windows-*.zip"), None)
    if wheel is None or archive is None:
        raise StepFailed(f"{dist} lacks the packages: run `make dist TARGETS={cross.WINDOWS}`.")
    if shutil.which("wine") is None:
        raise StepFailed("Wine is missing: run `tools/install_test_tools.sh --release`.")
    tools = Stamp("wine", ROOT / "tools/constraints.txt", cross.PYTHON, SITE_CUSTOMIZE, *FOR_TESTS)
    packages = Stamp("wine-packages", wheel, archive)
    if not (tools.is_current() and VENV.exists()):
        print("Setting up Wine", flush=True)
        tools.begin()
        packages.begin()
        for folder in (BASE, VENV):
            shutil.rmtree(folder, ignore_errors=True)
        PREFIX.mkdir(parents=True, exist_ok=True)
        _make_prefix()
        _make_environment(wheel)
        tools.finish()
    if not packages.is_current():
        print(f"Installing {wheel.name} and {archive.name}", flush=True)
        pip = ("-m", "pip", "install", "--quiet", "--no-index", "--no-compile", "--no-deps")
        _require(VENV / "Scripts/python.exe", *pip, "--force-reinstall", f"Z:{wheel}")
        _unpack(archive)
        packages.finish()


def run_tutorial() -> int:
    """Its test makes the network namespace."""
    test = [sys.executable, "-m", "pytest", "-q", "--require-tools", "tests/docs/test_tutorial.py"]
    prelude = f'PATH={shlex.quote(str(COMMANDS))}:"$PATH"; {START_SERVER}'
    return _run(test, CORUM_TEST_PRELUDE=prelude)


def run_tests(words: Sequence[str]) -> int:
    options = ["-q", "-o", f"cache_dir=Z:{FOLDER / 'cache'}"]
    return wine(VENV / "Scripts/python.exe", "-m", "pytest", *options, *words)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("--packages", type=Path, default=ROOT / "dist", help="default: dist")
    given, words = parser.parse_known_args()
    try:
        set_up(given.packages.resolve())
    except StepFailed as failure:
        print(failure, file=sys.stderr)
        return 2
    if words:
        return run_tests(words)
    return int(any([run_tests(["@tests/windows/tests.txt"]), run_tutorial()]))


if __name__ == "__main__":
    with locked("wine"):  # each run ends the server of the one prefix
        sys.exit(main())
