"""Build this machine's wheel as `make dist` does, and install it into .build/package.

`make bench` runs with that environment's Python, so it measures what people install.
"""

import argparse
import os
import subprocess
import sys
import sysconfig
import tempfile
from pathlib import Path

from runner import PACKAGE, ROOT

VERSION = sysconfig.get_python_version()


def build(out: Path) -> Path:
    target = f"--target={os.uname().machine}-unknown-linux-gnu"
    release = [sys.executable, ROOT / "tools/release.py", target, f"--python={VERSION}"]
    subprocess.run([*release, f"--out={out}"], check=True)
    return next(out.glob("*.whl"))


def install(wheel: Path) -> None:
    """Use the system's Python, as the Debian package does, if it has the version of .venv's."""
    system = Path(f"/usr/bin/python{VERSION}")
    python = system if system.exists() else sys.executable
    subprocess.run([python, "-m", "venv", "--clear", "--without-pip", PACKAGE], check=True)
    pip = [sys.executable, "-m", "pip", f"--python={PACKAGE / 'bin/python'}", "install"]
    subprocess.run([*pip, "--quiet", "--no-deps", "--no-index", wheel], check=True)
    # .venv has the dependencies in the package's versions, and what the benchmarks import.
    site = PACKAGE / f"lib/python{VERSION}/site-packages"
    (site / "checkout.pth").write_text(f"{sysconfig.get_path('purelib')}\n")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("wheel", nargs="?", type=Path, help="one that is built already")
    given = parser.parse_args()
    try:
        with tempfile.TemporaryDirectory() as out:
            install(given.wheel or build(Path(out)))
    except subprocess.CalledProcessError as error:  # the command has said why
        sys.exit(error.returncode)
    subprocess.run([PACKAGE / "bin/corum", "version"], check=True)


if __name__ == "__main__":
    main()
