"""The examples of the recovery page."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from support.homes import free_ports
from support.scripts import printed

from .test_operating import FOLDER, PORT, TIMEOUT_S, script

PAGE = (FOLDER / "recovery.md").read_text()
WITH_HOMES, BY_HAND = (
    "\n".join(re.findall(r"```sh\n(.*?)```", part, re.DOTALL))
    for part in PAGE.split("## Without a home")
)
pytestmark = [pytest.mark.process, pytest.mark.slow, pytest.mark.timeout(TIMEOUT_S)]


def test_homes_lose_their_quorum_and_then_all_machines(tmp_path: Path) -> None:
    port = free_ports()
    text = WITH_HOMES.replace(" --address ", f" --port {port} --address ")
    text = f"set -eu\ntrap 'kill $(jobs -p) || true; wait' EXIT\n{text}"
    said = printed(text.replace(":2381", f":{port + 2}"), tmp_path, timeout_s=TIMEOUT_S)
    assert "with the data of m1" in said
    assert "with the data of backup" in said
    assert said.count("/app/greeting\nhello\n") == 2


@pytest.mark.long
def test_a_cluster_that_is_set_up_by_hand_loses_its_quorum(tmp_path: Path) -> None:
    set_up = script(["by-hand.md"])
    metrics = re.findall(r"METRICS_URLS=http://\$address:(\d+)", set_up)[0]
    said = printed(f"{set_up}\n{PORT.sub(metrics, BY_HAND)}", tmp_path, timeout_s=TIMEOUT_S)
    assert "with the data of m1" in said
    assert said.endswith("/app/greeting\nhello\n")
