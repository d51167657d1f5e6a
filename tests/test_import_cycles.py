"""No modules import each other, not even lazily or for their types."""

import re
from graphlib import TopologicalSorter
from pathlib import Path

import grimp

RUST = Path(__file__).resolve().parents[1] / "rust/src"


def test_python_modules_have_an_order() -> None:
    graph = grimp.build_graph("corum", cache_dir=None)
    imports = {name: graph.find_modules_directly_imported_by(name) for name in graph.modules}
    for name, imported in imports.items():
        # grimp takes `from corum import _transport` for an import of `corum` itself.
        lines = graph.get_import_details(importer=name, imported="corum")
        if all("_transport" in line["line_contents"] for line in lines):
            imported.discard("corum")
        imported.discard(name)
    assert set(TopologicalSorter(imports).static_order()) == graph.modules


def test_rust_modules_have_an_order() -> None:
    uses: dict[str, set[str]] = {}
    for path in RUST.rglob("*.rs"):
        name = path.relative_to(RUST).parts[0].removesuffix(".rs")
        named = " ".join(re.findall(r"crate::(\w+|\{[^}]*)", path.read_text()))
        uses.setdefault(name, set()).update(set(re.findall(r"\w+", named)) - {name})
    order = list(TopologicalSorter(uses).static_order())
    assert order.index("core") < order.index("conn") < order.index("server")
