"""The README's two commands with real builds, as a user without root and without a usable Rust.

A local server stands in for the download of Rust: it hands out the toolchain that runs the tests.
"""

import contextlib
import functools
import http.server
import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from install.checkouts import Checkout
from support import waiting
from support.installations import output
from support.servers import REPOSITORY

pytestmark = [pytest.mark.long, pytest.mark.process, pytest.mark.timeout(10_000)]
NOBODY = 65_534
BUILD_S = 4_000
HIDDEN = re.compile(r"cargo.*|rust.*|micromamba|go|node.*")
KEPT_VARIABLES = re.compile(r"(?i)PIP_.*|SSL_.*|CARGO_(HTTP|REGISTR).*|.*_PROXY|CORUM_TEST_PORTS")
RUSTUP_INIT = """#!/bin/sh
mkdir -p "$RUSTUP_HOME/toolchains" "$CARGO_HOME/bin"
ln -s "{toolchain}" "$RUSTUP_HOME/toolchains/stable"
ln -s "{toolchain}/bin/cargo" "$CARGO_HOME/bin/cargo"
ln -s /bin/true "$CARGO_HOME/bin/rustup"
"""


@contextlib.contextmanager
def rust_download(folder: Path) -> Iterator[str]:
    """Serve a rustup-init that installs a copy of this machine's toolchain."""
    sysroot = output(("rustc", "--print", "sysroot"), REPOSITORY).strip()
    for part in ("bin", "lib"):
        shutil.copytree(Path(sysroot, part), folder / "toolchain" / part)
    host = output(("rustc", "--print", "host-tuple"), REPOSITORY).strip()
    installer = folder / "dist" / host / "rustup-init"
    installer.parent.mkdir(parents=True)
    installer.write_text(RUSTUP_INIT.format(toolchain=folder / "toolchain"))
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=folder)
    with http.server.HTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.fixture
def checkout() -> Iterator[Checkout]:
    """A clone of the last commit, on the tests' Python. Under root, it belongs to nobody."""
    if not (shutil.which("rustc") and shutil.which("git")):
        pytest.skip("no Rust or no git")
    # pytest's folders are private to their user.
    with tempfile.TemporaryDirectory() as name, rust_download(Path(name, "download")) as url:
        kept = {key: text for key, text in os.environ.items() if KEPT_VARIABLES.fullmatch(key)}
        made = Checkout(Path(name), kept | {"RUSTUP_UPDATE_ROOT": url, "no_proxy": "127.0.0.1"})
        subprocess.run(["git", "clone", "--quiet", "--no-local", REPOSITORY, made.root], check=True)
        for program in Path("/usr/bin").iterdir():
            if not HIDDEN.fullmatch(program.name):
                (made.bin / program.name).symlink_to(program)
        python = made.bin / f"python{sysconfig.get_python_version()}"
        python.unlink(missing_ok=True)
        python.symlink_to(os.path.realpath(sys.executable))
        if os.getuid() == 0:
            made.user = NOBODY
            subprocess.run(["chown", "-hR", f"{NOBODY}:{NOBODY}", name], check=True)
        yield made


def run_and_put(checkout: Checkout, *, until: str = "Ctrl-C stops") -> str:
    """Type the command that `make run` suggests."""
    with checkout.make("run") as running:
        running.wait_for("Ctrl-C stops", BUILD_S)
        suggested = re.search(r"\.venv/bin/etcdctl .*put .*", running.output)[0]
        assert output(suggested.split(), checkout.root) == "OK\n"
        running.wait_for(until, BUILD_S)
        return running.output


def test_make_run_and_make_test_work_with_an_old_rust_and_without_one(checkout):
    """One checkout serves both cases, so that it is built once, with an interruption."""
    checkout.add_rust("1.63.0")
    with checkout.make("run") as running:
        running.wait_for("Rust 1.63 is too old", BUILD_S)
        running.wait_for("Building the Rust extension", BUILD_S)
        compiled = checkout.root / "rust/target/quick"
        waiting.until(lambda: any(compiled.rglob("*.rlib")), timeout_s=BUILD_S)
    assert "Interrupted" in running.output
    assert "Downloading Rust" not in run_and_put(checkout)

    shutil.rmtree(checkout.root / ".build/rust")
    for name in ("cargo", "rustc"):
        (checkout.bin / name).unlink()
    assert "There is no Rust" in run_and_put(checkout)
    with checkout.make("test") as running:
        assert running.process.wait(BUILD_S) == 0, running.output
    run_and_put(checkout, until="The optimised build is ready")
    assert "-compiled" in output((".venv/bin/etcd", "--version"), checkout.root)
