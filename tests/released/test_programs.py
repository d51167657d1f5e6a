"""The last release's own tests of public behaviour, and its manual's examples, on this build."""

import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from support.releases import RELEASES, released_files
from support.servers import REPOSITORY

from .changed import changed_files
from .moved import Moves
from .reworded import reworded

PUBLIC = (
    *("client", "recipes", "etcd3", "cluster", "pytest_plugin", "examples"),
    *("acceptance", "cli", "apps", "home", "moving", "docs"),
)
"""The folders of tests that use corum as programs and operators do."""
EXPECTED = Path(__file__).with_name("expected_failures.md")
READING_THE_MANUAL = ("docs", "examples")
"""These always run whole, because their input is the release's own pages and examples."""
EDITS = (
    # Its containers must also see this checkout, to which the release's `src` is a link.
    ("moving/test_containers.py", " {REPOSITORY} ", f" {{REPOSITORY}} {REPOSITORY} "),
    # It may count descriptors before the shared transport's thread has opened its own.
    (
        "client/test_many_clients.py",
        'with client.watch("other")',
        'client.get("other")\n    with client.watch("other")',
    ),
    # The tests' own certificates lack the key identifiers that Python 3.13 began to require.
    (
        "support/acceptance/web.py",
        "if cert is not False:",
        "tls.verify_flags &= ~ssl.VERIFY_X509_STRICT\n        if cert is not False:",
    ),
)
"""Each replaces a text in a file, so that the rest of a test still runs."""


def expected_failures(folder: str) -> list[str]:
    """Return how the listed tests' ids begin."""
    row = rf"^\| `({folder}/\S+?)\*?` \| (?:corrected|internal) \| \S.* \|$"
    return re.findall(row, EXPECTED.read_text(), re.M)


def may_skip(folder: str) -> bool:
    """Whether the list gives a reason why no test of this folder can run."""
    return bool(re.search(rf"^\| `{folder}/` \| skipped \| \S", EXPECTED.read_text(), re.M))


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The release's files, with this checkout's build and test tools."""
    root = released_files(RELEASES[-1], ".", tmp_path_factory.mktemp("release"))
    shutil.rmtree(root / "src")
    for name in ("src", ".venv", ".build"):
        (root / name).symlink_to(REPOSITORY / name)
    moves = Moves(RELEASES[-1])
    for path in (*root.glob("tests/**/*.py"), *root.glob("benchmarks/*.py")):
        path.write_text(moves.follow(reworded(path.read_text())))
    for path in (root / "docs").rglob("*.md"):
        path.write_text(reworded(path.read_text()))
    for file, old, new in EDITS:
        text = (root / "tests" / file).read_text()
        assert old in text, f"{file} lacks {old!r}"
        (root / "tests" / file).write_text(text.replace(old, new))
    return root


def failures(release: Path, folder: str, *words: str) -> set[str]:
    options = ["-q", "-rfE", "--tb=short", "--continue-on-collection-errors"]
    if folder == "docs":
        options.append("--long")
    command = [sys.executable, "-m", "pytest", *options, *words]
    done = subprocess.run(command, cwd=release, capture_output=True, text=True)
    print(done.stdout, done.stderr)
    assert done.returncode in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED)
    has_run = re.search(r"\d+ (passed|failed|error)", done.stdout.splitlines()[-1])
    assert has_run or may_skip(folder), f"all tests of {folder} skip: {EXPECTED.name} must say why"
    return set(re.findall(r"^(?:FAILED|ERROR) tests/([^\s\[]+)", done.stdout, re.M))


@pytest.mark.process
def test_a_folder_whose_tests_all_skip_fails(tmp_path: Path) -> None:
    file = tmp_path / "test_it.py"
    file.write_text("import pytest\ndef test_it(): pytest.skip('no tool')\n")
    with pytest.raises(AssertionError, match="all tests of client skip"):
        failures(tmp_path, "client", file.name)
    file.write_text(f"{file.read_text()}def test_other(): pass\n")
    assert failures(tmp_path, "client", file.name) == set()


@pytest.mark.slow
def test_old_tests_follow_modules_that_have_moved(tmp_path: Path) -> None:
    released_files("c5b95c9", "pyproject.toml", tmp_path)  # skips without the history
    source = 'from corum import config\nimport corum.raft.log\nname = "corum.daemon.jobs.LIMIT"'
    found: dict[str, Any] = {}
    exec(Moves("c5b95c9").follow(source), found)
    assert found["config"].__name__ == "corum.member.config"
    assert found["name"] == "corum.member.daemon.jobs.LIMIT"


@pytest.mark.parametrize(
    ("file", "old", "new", "is_run"),
    [
        ("a/test_it.py", "== 1", "== 2", True),
        ("a/test_it.py", "def test_it", "def test_renamed", True),
        ("a/conftest.py", "start()", "start(fast=True)", True),
        ("support/helpers.py", "FLAG = 1", "FLAG = 2", True),
        ("a/input.txt", "text", "other", True),
        ("support/helpers.py", "UNUSED = 1", "UNUSED = 2", False),
        ("a/test_it.py", "corum.old", "corum.new", False),
        ("a/test_it.py", "def test_it", "def test_new(): pass\ndef test_it", False),
    ],
)
def test_an_old_file_runs_unless_todays_suite_repeats_it(
    tmp_path: Path, file: str, old: str, new: str, is_run: bool
) -> None:
    texts = {
        "a/test_it.py": "from corum.old import read\ndef test_it(member): assert read() == 1",
        "a/conftest.py": "from support import helpers\ndef member(): return helpers.start()",
        "a/input.txt": "text",
        "support/helpers.py": "FLAG = 1\nUNUSED = 1\ndef start(): return FLAG",
    }
    for side, changes in (("old", {}), ("new", {file: texts[file].replace(old, new)})):
        for name, text in (texts | changes).items():
            (tmp_path / side / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / side / name).write_text(text)
    assert bool(changed_files(tmp_path / "old", tmp_path / "new", "a")) == is_run


@pytest.mark.long
@pytest.mark.process
@pytest.mark.timeout(7_200)
@pytest.mark.parametrize("folder", PUBLIC)
def test_only_the_listed_tests_fail(release: Path, tmp_path: Path, folder: str) -> None:
    """The listed tests run apart, because a failure can leave a shared cluster broken."""
    listed = expected_failures(folder)
    without = [f"--deselect=tests/{start}" for start in listed]
    original = released_files(RELEASES[-1], "tests", tmp_path)
    changed = changed_files(original, REPOSITORY / "tests", folder)
    wanted = [str(file.relative_to(tmp_path)) for file in changed]
    if folder in READING_THE_MANUAL:
        wanted = [f"tests/{folder}"]
    failed = failures(release, folder, *wanted, *without) if wanted else set()
    if single := [start.split("::") for start in listed if "::" in start]:
        files = sorted({f"tests/{file}" for file, *_ in single})
        failed |= failures(release, folder, *files, "-k", " or ".join(name for *_, name in single))

    assert not {name for name in failed if not name.startswith(tuple(listed))}
    passing = [start for start in listed if not any(name.startswith(start) for name in failed)]
    assert not passing, f"remove these from {EXPECTED.name}"
