"""The examples of plain etcd and etcdctl in docs/operating/by-hand.md, in one shell."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from support.scripts import printed
from support.servers import free_port

pytestmark = [pytest.mark.process, pytest.mark.slow]
PAGE = (Path(__file__).resolve().parents[2] / "docs/operating/by-hand.md").read_text()
SECTION = PAGE[PAGE.index("## With etcd and etcdctl alone") :]
PORT = re.compile(r"\b[123]23[789][0-9]\b")


def script() -> str:
    """All blocks, on free ports; what was started is stopped at the end."""
    ports: dict[str, str] = {}
    blocks = re.findall(r"```sh\n(.*?)```", SECTION, re.DOTALL)
    assert len(blocks) == 2
    text = PORT.sub(lambda m: ports.setdefault(m[0], str(free_port())), "\n".join(blocks))
    return f"set -eu\ntrap 'kill $(jobs -p) || true; wait' EXIT\n{text}"


@pytest.mark.long
def test_the_examples_on_the_page_run(tmp_path: Path) -> None:
    """The examples start three members, add a fourth and remove one."""
    assert printed(script(), tmp_path).count("greeting\nhello\n") == 1
