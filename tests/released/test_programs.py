"""The last release's own tests of public behaviour, and its manual's examples, on this build."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from support.releases import RELEASES, released_files
from support.servers import REPOSITORY

from .moved import follow_moves

PUBLIC = (
    *("client", "recipes", "etcd3", "cluster", "pytest_plugin", "examples"),
    *("acceptance", "cli", "apps", "home", "moving", "docs"),
)
"""The folders of tests that use corum as programs and operators do."""
EXPECTED = Path(__file__).with_name("expected_failures.md")
EDITS = (
    # Its containers must also see this checkout, to which the release's `src` is a link.
    ("moving/test_containers.py", " {REPOSITORY} ", f" {{REPOSITORY}} {REPOSITORY} "),
    # internal: the wording of a message
    ("home/test_witness.py", '"S3 server" in refused', '"server is not safe" in refused'),
    # corrected: a later test's rotation would cut this user off, and therefore pauses
    (
        "home/test_cluster.py",
        '"joe", "--admin", *machines.at("m1"))',
        '"joe", "--admin", *machines.at("m1")); ok("access", "remove", "joe", *machines.at("m1"))',
    ),
)
"""Each replaces one text in a file, so that the rest of a long test still runs."""


def expected_failures(folder: str) -> list[str]:
    """Return how the listed tests' ids begin."""
    row = rf"^\| `({folder}/\S+?)\*?` \| (?:corrected|internal) \| \S.* \|$"
    return re.findall(row, EXPECTED.read_text(), re.M)


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The release's files, with this checkout's build and test tools."""
    root = released_files(RELEASES[-1], ".", tmp_path_factory.mktemp("release"))
    shutil.rmtree(root / "src")
    for name in ("src", ".venv", ".build"):
        (root / name).symlink_to(REPOSITORY / name)
    for path in (root / "tests").rglob("*.py"):
        path.write_text(follow_moves(path.read_text()))
    for file, old, new in EDITS:
        before, after = (root / "tests" / file).read_text().split(old)
        (root / "tests" / file).write_text(before + new + after)
    return root


def failures(release: Path, folder: str, *words: str) -> set[str]:
    options = ["-q", "-rfE", "--tb=short", "--continue-on-collection-errors"]
    if folder == "docs":
        options.append("--long")
    command = [sys.executable, "-m", "pytest", *options, *words]
    done = subprocess.run(command, cwd=release, capture_output=True, text=True)
    print(done.stdout, done.stderr)
    assert done.returncode in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED)
    assert re.search(r"\d+ (passed|failed)", done.stdout)
    return set(re.findall(r"^(?:FAILED|ERROR) tests/([^\s\[]+)", done.stdout, re.M))


@pytest.mark.long
@pytest.mark.process
@pytest.mark.timeout(3_600)
@pytest.mark.parametrize("folder", PUBLIC)
def test_only_the_listed_tests_fail(release: Path, folder: str) -> None:
    """The listed tests run apart, because a failure can leave a shared cluster broken."""
    listed = expected_failures(folder)
    without = [f"--deselect=tests/{start}" for start in listed]
    failed = failures(release, folder, f"tests/{folder}", *without)
    if single := [start.split("::") for start in listed if "::" in start]:
        files = sorted({f"tests/{file}" for file, *_ in single})
        failed |= failures(release, folder, *files, "-k", " or ".join(name for *_, name in single))

    assert not {name for name in failed if not name.startswith(tuple(listed))}
    passing = [start for start in listed if not any(name.startswith(start) for name in failed)]
    assert not passing, f"remove these from {EXPECTED.name}"
