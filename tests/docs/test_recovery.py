"""The examples of the pages on recovery, members, replicas and the backup."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from support.homes import free_ports
from support.scripts import printed

from .test_operating import FOLDER, TIMEOUT_S

pytestmark = [pytest.mark.process, pytest.mark.slow, pytest.mark.timeout(TIMEOUT_S)]


def examples(page: str) -> list[str]:
    return re.findall(r"```sh\n(.*?)```", (FOLDER / page).read_text(), re.DOTALL)


def run(blocks: list[str], folder: Path) -> str:
    port = free_ports()
    text = "\n".join(blocks).replace(" --address ", f" --port {port} --address ")
    text = f"set -eu\ntrap 'kill $(jobs -p) || true; wait' EXIT\n{text}"
    return printed(text.replace(":2381", f":{port + 2}"), folder, timeout_s=TIMEOUT_S)


def test_homes_lose_their_quorum_prove_their_backup_and_lose_all_machines(tmp_path: Path) -> None:
    said = run(examples("recovery.md"), tmp_path)
    assert re.findall(r"with the data of (\S+)\. This", said) == ["m1", "backup", "saved.db"]
    assert said.count("/app/greeting\nhello\n") == 3
    assert not (tmp_path / "drill/backup.env").exists()


@pytest.mark.long
def test_machines_are_added_repaired_moved_and_removed(tmp_path: Path) -> None:
    blocks = [examples("production.md")[0], *examples("members.md"), *examples("replicas.md")]
    assert run(blocks, tmp_path).count("Removed m4") == 2


@pytest.mark.long
def test_deleted_keys_come_back(tmp_path: Path) -> None:
    said = run([examples("production.md")[0], *examples("backup.md")], tmp_path)
    assert said.count("/app/greeting\nhello\n") == 2  # after undo and rollback
