"""No modules import each other, not even lazily or for their types."""

import re
from graphlib import TopologicalSorter
from pathlib import Path

import grimp
import pytest

RUST = Path(__file__).resolve().parents[1] / "rust/src"


def test_python_imports_have_no_cycles() -> None:
    graph = grimp.build_graph("corum", cache_dir=None)
    imports = {name: graph.find_modules_directly_imported_by(name) for name in graph.modules}
    for name, imported in imports.items():
        # grimp takes `from corum import _transport` for an import of `corum` itself.
        lines = graph.get_import_details(importer=name, imported="corum")
        if all("_transport" in line["line_contents"] for line in lines):
            imported.discard("corum")
        imported.discard(name)
    assert set(TopologicalSorter(imports).static_order()) == graph.modules


@pytest.mark.parametrize(
    ("depth", "lower", "upper"), [(1, "runtime", "server"), (2, "runtime::core", "runtime::conn")]
)
def test_rust_imports_have_no_cycles(depth: int, lower: str, upper: str) -> None:
    uses: dict[str, set[str]] = {}
    for path in RUST.rglob("*.rs"):
        name = "::".join(path.relative_to(RUST).with_suffix("").parts[:depth])
        for prefix, items in re.findall(r"crate::((?:\w+::)*)(\w+|\{[^}]*)", path.read_text()):
            paths = [(prefix + item).split("::") for item in re.findall(r"\w+", items)]
            uses.setdefault(name, set()).update({"::".join(p[:depth]) for p in paths} - {name})
    order = list(TopologicalSorter(uses).static_order())
    assert order.index(lower) < order.index(upper)
