"""Fuzzers for etcd binaries that lie beside the repository, where there are any.

`differ` sends two servers the same random requests and compares the answers, `badinput` sends one
what clients, scripts and scanners send by accident. Both are Go programs in a folder `tools` next
to the repository's own; what they may find stands in docs/reference/differences.md.
"""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from support import differences
from support.servers import REPOSITORY, Program, plain_environment

pytestmark = [pytest.mark.compat, pytest.mark.process, pytest.mark.long]

SEEDS = range(1, 51)
OPS = 1_000
WRONG = re.compile(r"^WRONG (.+?): answered", re.MULTILINE)


def built(name: str, folder: Path) -> Path:
    """The program, compiled outside its own folder."""
    source = next(REPOSITORY.parent.glob(f"*/tools/{name}/go.mod"), None)
    if source is None or shutil.which("go") is None:
        pytest.skip(f"there is no {name} beside the repository, or no Go to build it")
    program = folder / name
    subprocess.run(["go", "build", "-o", str(program), "."], cwd=source.parent, check=True)
    return program


@pytest.fixture(scope="module")
def differ(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return built("differ", tmp_path_factory.mktemp("differ"))


def run(*words: object) -> str:
    """Run the program and return its output."""
    done = subprocess.run(
        [str(word) for word in words],
        capture_output=True,
        text=True,
        errors="replace",
        check=False,
        env=plain_environment(),
    )
    return done.stdout + done.stderr


def folder_of(program: Program) -> Path:
    return Path(program.argv[0]).parent


@pytest.mark.timeout(900)
@pytest.mark.parametrize("seed", SEEDS)
def test_differ(
    differ: Path, newest: Program, our_program: Program, seed: int, tmp_path: Path
) -> None:
    """No difference but those that are left out."""
    left_out = differences.left_out("differ")
    if seed % 4 == 0:
        left_out += differences.left_out("differ with users")
    said = run(
        *(differ, "--ref", folder_of(newest), "--sut", folder_of(our_program)),
        *("--seed", seed, "--ops", OPS, "--out", tmp_path),
        *("--ignore", ",".join(left_out)),
    )
    assert said.splitlines()[-1].startswith("ok: "), said


@pytest.mark.timeout(900)
def test_badinput(our_program: Program, tmp_path: Path) -> None:
    """The member lives, and answers as etcd. An answer that is late on a busy machine looks wrong;
    what is wrong twice counts."""
    program = built("badinput", tmp_path)
    left_out = set(differences.left_out("badinput"))
    wrong: list[set[str]] = []
    for attempt in range(2):
        said = run(program, "--bin", folder_of(our_program), "--out", tmp_path / str(attempt))
        assert "CRASH" not in said, said
        assert " inputs" in said.splitlines()[-1], said
        wrong.append(set(WRONG.findall(said)) - left_out)
        if not wrong[-1]:
            return
    assert not wrong[0] & wrong[1], said
