"""The Python examples of the manual pass pyright and mypy, as they would in a reader's project."""

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.process
ROOT = Path(__file__).resolve().parents[2]
BLOCK = re.compile(r"^```python\n(.*?)^```", re.DOTALL | re.MULTILINE)
FIXTURES = {
    "etcd": "corum.pytest_plugin.Etcd",
    "etcd_client": "corum.Client",
    "etcd_async_client": "corum.AsyncClient",
    "etcd_cluster": "corum.LocalCluster",
    "etcd_simulated": "corum.sim.playground.SimulatedEtcd",
}
# What a type checker must infer, beyond finding no fault.
INFERRED = """
from typing import assert_type

import corum
from corum.recipes import Config

client = corum.Client()
assert_type(client.get_json("k", int | None), int | None)
assert_type(client.get_json("k", list[int]), list[int] | None)
assert_type(client.range("k").kvs[0].json(int | str), int | str)
assert_type(Config(client, "c/").get_as("n", int, 0), int)
assert_type(client.namespaced("a/"), corum.Client)
print(client.txn().results[0].kvs)
"""


def program(page: str) -> str:
    """Return a page's examples as one module, with the page's line numbers and typed fixtures."""
    code = "import corum, corum.pytest_plugin, corum.sim.playground"
    for block in BLOCK.finditer(page):
        code += "\n" * (page[: block.start(1)].count("\n") - code.count("\n")) + block[1]
    for name, kind in FIXTURES.items():
        code = re.sub(rf"(def test_\w+\({name})\)", rf"\1: {kind})", code)
    return code


@pytest.fixture(scope="module")
def examples(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("examples")
    for page in (ROOT / "README.md", *(ROOT / "docs").rglob("*.md")):
        if page.name == "json.md":  # test_openapi.py generates its client, and runs the example
            continue
        if BLOCK.search(text := page.read_text()):
            name = re.sub(r"\W", "_", str(page.relative_to(ROOT)))
            (folder / f"{name}.py").write_text(program(text))
    assert len(list(folder.iterdir())) >= 4
    (folder / "inferred.py").write_text(INFERRED)
    (folder / "pyrightconfig.json").write_text(json.dumps({"typeCheckingMode": "standard"}))
    return folder


@pytest.mark.parametrize(
    "command",
    [("pyright", "--pythonpath", sys.executable), ("mypy", "--check-untyped-defs", ".")],
    ids=lambda command: command[0],
)
def test_every_example_passes(examples: Path, command: tuple[str, ...]) -> None:
    done = subprocess.run(
        [sys.executable, "-m", *command], cwd=examples, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
