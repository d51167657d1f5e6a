"""Each guarantee names a test, and `.ci/run` runs that test."""

import re
import subprocess
import sys
from collections.abc import Sequence

import pytest

from support.servers import REPOSITORY

GUARANTEES = re.findall(r"^- .*$", (REPOSITORY / "docs/guarantees.md").read_text(), re.M)
NAME = re.compile(r"`([\w/]+\.py::\w+)`")
NAMED = [f"tests/{name}" for guarantee in GUARANTEES for name in NAME.findall(guarantee)]


def left_out(tests: Sequence[str]) -> set[str]:
    """Return the tests whose markers let CI run no case. There, a missing tool is a failure."""
    command = [sys.executable, "-m", "pytest", "--collect-only", "-q", "-p", "no:cacheprovider"]
    command += ["-m", "not (long or skipif or xfail or (skip and not interpreted))", *tests]
    done = subprocess.run(command, cwd=REPOSITORY, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return set(tests) - {line.partition("[")[0] for line in done.stdout.splitlines()}


def test_every_guarantee_names_a_test_that_exists() -> None:
    assert len(GUARANTEES) > 10
    assert all(map(NAME.search, GUARANTEES))
    for test in NAMED:
        file, _, name = test.partition("::")
        assert f"\ndef {name}(" in (REPOSITORY / file).read_text(), test


@pytest.mark.slow
def test_ci_skips_no_test_of_a_guarantee() -> None:
    known = "tests/processes/cluster/test_go_client.py::test_the_go_client_survives_rolling_kills"
    assert left_out([*NAMED, known]) == {known}
