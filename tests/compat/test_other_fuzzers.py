"""Two Go programs that test a member from outside.

`differ` sends corum and Go's etcd the same random requests and compares the answers. `badinput`
sends malformed requests. docs/reference/differences.md lists the accepted differences.
"""

import re
import subprocess
from pathlib import Path

import pytest

from support import differences, tools
from support.servers import Program, plain_environment

pytestmark = [pytest.mark.compat, pytest.mark.process, pytest.mark.long]

SEEDS = range(1, 51)
OPS = 1_000
TTL_TOLERANCE_S = 45
"""A restart renews all leases, and the two programs may need this long for theirs."""
WRONG = re.compile(r"^WRONG (.+?): answered", re.MULTILINE)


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
def test_the_differential_fuzzer_finds_only_known_differences(
    newest: Program, our_program: Program, seed: int, tmp_path: Path
) -> None:
    left_out = differences.left_out("differ")
    if seed % 4 == 0:
        left_out += differences.left_out("differ with users")
    said = run(
        *(tools.need("differ"), "--ref", folder_of(newest), "--sut", folder_of(our_program)),
        *("--seed", seed, "--ops", OPS, "--out", tmp_path),
        *("--ttl-tolerance", TTL_TOLERANCE_S),
        *("--ignore", ",".join(left_out)),
    )
    assert said.splitlines()[-1].startswith("ok: "), said


@pytest.mark.timeout(900)
def test_the_member_survives_the_bad_input_fuzzer(our_program: Program, tmp_path: Path) -> None:
    """The member survives every input and answers as etcd does."""
    said = run(tools.need("badinput"), "--bin", folder_of(our_program), "--out", tmp_path)
    assert "CRASH" not in said, said
    assert " inputs" in said.splitlines()[-1], said
    assert set(WRONG.findall(said)) <= set(differences.left_out("badinput")), said
