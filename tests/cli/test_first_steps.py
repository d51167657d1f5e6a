"""The welcome text of `corum run` and `corum cluster`."""

import shlex
import sys
from pathlib import Path

import pytest

from corum.cli.corum.first_steps import first_steps


def test_the_suggested_command_can_be_pasted_from_a_folder_with_spaces(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    etcdctl = tmp_path / "my tools/etcdctl"
    etcdctl.parent.mkdir()
    etcdctl.touch()
    monkeypatch.setattr(sys, "argv", [str(etcdctl.with_name("corum"))])
    monkeypatch.chdir(tmp_path)
    line = first_steps("", {"m1": "http://127.0.0.1:2379"}).splitlines()[-1]
    assert shlex.split(line) == ["next", "my tools/etcdctl", "put", "greeting", "hello"]
