"""The operator's manual: its shell examples, run in the order in which a reader meets them."""

from __future__ import annotations

import ast
import configparser
import errno
import os
import re
from collections.abc import Sequence
from pathlib import Path

import pytest

from corum import errors
from corum.config.model import FLAGS
from support.scripts import printed
from support.servers import free_port

ROOT = Path(__file__).resolve().parents[2]
FOLDER = ROOT / "docs" / "operating"
PORT = re.compile(r"\b(?:2379|238[012]|1237[0-9]|1238[0-9])\b")
REPAIRS = "## One start command"
OWN_CLUSTER = "## With etcd and etcdctl alone"  # test_clusters.py runs the rest of that page
TIMEOUT_S = 500


def script(names: Sequence[str], end: str = REPAIRS) -> str:
    """The blocks of all pages, on free ports; what was started is stopped at the end."""
    ports: dict[str, str] = {}
    pages = "\n".join((FOLDER / name).read_text().partition(end)[0] for name in names)
    text = "\n".join(re.findall(r"```sh\n(.*?)```", pages, re.DOTALL))
    # It ends with 3 for warnings, and a machine that runs tests may have a busy disk.
    text = text.replace("corum doctor\n", "corum doctor || test $? = 3\n")
    text = PORT.sub(lambda m: ports.setdefault(m[0], str(free_port())), text)
    return f"set -eu\ntrap 'kill $(jobs -p) || true; wait' EXIT\n{text}"


@pytest.mark.long
@pytest.mark.process
@pytest.mark.slow
@pytest.mark.timeout(TIMEOUT_S)
def test_a_production_cluster_is_built_broken_and_repaired(tmp_path: Path) -> None:
    """Three members with TLS and users lose a member, two members, and at last everything."""
    pages = script(["by-hand.md"], OWN_CLUSTER)
    afterwards = [
        'until corum backup list store --key-file backup.key | grep "timeline 3"; do sleep 1; done',
        "as_app etcdctl put /other no || echo 'still refused'",
        "etcdctl watch /app/greeting --rev 100000 || true",
        "corum doctor || test $? = 3",
    ]
    text = printed("\n".join([pages, *afterwards]), tmp_path, timeout_s=TIMEOUT_S)
    assert "still refused" in text
    assert "required revision has been compacted" in text
    assert "another cluster" not in (tmp_path / "m1/log").read_text()
    assert "refused, as it should be" in text
    assert text.count("/app/greeting\nhello\n") == 2  # after the recovery and the restore
    assert "CRITICAL" not in text


def test_no_example_gives_etcdctl_a_flag_whose_variable_is_exported() -> None:
    """etcdctl refuses that, and the examples share the shell of the set-up by hand."""
    text = script(["by-hand.md"], OWN_CLUSTER)
    assert not re.findall(r"etcdctl .*--(?:endpoints|cacert|cert|key)[ =].*", text)


def test_the_systemd_unit_starts_etcd_as_documented() -> None:
    text = (FOLDER / "by-hand.md").read_text()
    unit = configparser.ConfigParser(interpolation=None)
    unit.optionxform = str  # type: ignore[assignment]
    [block] = re.findall(r"```ini\n(.*?)```", text, re.DOTALL)
    unit.read_string(block)
    assert unit["Service"]["Type"] == "notify"
    assert unit["Service"]["ExecStart"] == "/usr/bin/corum member run"


def test_every_setting_of_the_manual_is_a_flag() -> None:
    flags = {f"ETCD_{name.upper().replace('-', '_')}" for name in FLAGS}
    for page in FOLDER.glob("*.md"):
        for name in re.findall(r"^(ETCD_\w+)=", page.read_text(), re.M):
            assert name in flags, f"{page.name}: {name}"


def test_messages_quoted_in_the_manual_exist_in_the_program() -> None:
    """The first column of the tables quotes errors and log lines; `…` stands for what varies."""
    source = ROOT / "src" / "corum"
    texts = [os.strerror(errno.ENOSPC).lower(), *(kind.text for kind in errors.KINDS.values())]
    for path in source.rglob("*.py"):
        texts += strings(ast.parse(path.read_text()))
    known = "\n".join([*texts, *(p.read_text() for p in (ROOT / "rust" / "src").rglob("*.rs"))])
    page = (FOLDER / "troubleshooting.md").read_text()
    sections = page[page.index("## Errors of clients") :]
    page = (FOLDER / "by-hand.md").read_text()
    sections += page[page.index("## Errors at the start") :]
    quoted = [
        text
        for cell in re.findall(r"^\| (`.*?) \|", sections, re.M)
        for text in re.findall(r"`([^`]+)`", cell)
    ]
    assert len(quoted) > 40
    for text in quoted:
        for part in re.split(r" ?… ?", text):
            assert part in known, f"nothing prints {part!r}"


def strings(tree: ast.AST) -> list[str]:
    """All texts of a file, those of f-strings in one piece each between two values."""
    constants = (node.value for node in ast.walk(tree) if isinstance(node, ast.Constant))
    return [value for value in constants if isinstance(value, str)]
