"""`make release-check` resumes, and its table tells the truth."""

import importlib
import re
from pathlib import Path
from types import ModuleType

import pytest

from support.installations import output
from support.releases import RELEASES
from support.servers import REPOSITORY


@pytest.fixture
def tool(patch_io: pytest.MonkeyPatch) -> ModuleType:
    patch_io.syspath_prepend(REPOSITORY / "tools")
    return importlib.import_module("release_check")


def test_a_second_call_runs_only_the_steps_that_have_not_passed(
    tool: ModuleType, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    ran, fixed = tmp_path / "ran", tmp_path / "fixed"
    steps = {
        "a": tool.Step("fails at first", f"echo a >> {ran}; test -e {fixed}"),
        "b": tool.Step("passes", f"echo b >> {ran}"),
        "c": tool.Step("is not wanted", "false"),
    }

    def verdicts() -> list[str]:
        return re.findall(r"^\| [abc] +\|[^|]*\| (.*?) +\|", capsys.readouterr().out, re.M)

    assert tool.check(steps, ["a", "b"], tmp_path / "results") == 1
    assert verdicts() == ["FAILED", "passed", "not run"]
    fixed.touch()
    assert tool.check(steps, ["a", "b"], tmp_path / "results") == 0
    assert verdicts() == ["passed in run 2", "passed", "not run"]
    assert ran.read_text().split() == ["a", "b", "a"]


def test_results_belong_to_one_state_of_the_source(tool: ModuleType, tmp_path: Path) -> None:
    output(("git", "init"), tmp_path)
    (tmp_path / ".gitignore").write_text("built\n")
    before = tool.source_id(tmp_path)
    (tmp_path / "built").touch()
    assert tool.source_id(tmp_path) == before
    (tmp_path / "new.py").touch()
    assert tool.source_id(tmp_path) != before


def test_the_steps_and_releases_match_the_makefile_and_the_workflow(tool: ModuleType) -> None:
    makefile = (REPOSITORY / "Makefile").read_text()
    commands = " ".join(step.command for step in tool.STEPS.values())
    for target in re.findall(r"\bmake ([\w-]+)", commands):
        assert f"\n{target}:" in makefile
    workflow = (REPOSITORY / ".github/workflows/release.yml").read_text()
    assert sorted(" ".join(re.findall(r'STEPS="(.*)"', workflow)).split()) == sorted(tool.STEPS)
    for folder in tool.OWN_STEPS:
        assert f" tests/{folder}" in commands
    assert f"\nRELEASES ?= {' '.join(RELEASES)}\n" in makefile
