"""No modules import each other, not even lazily or for their types."""

import re
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

import grimp
import pytest

RUST = Path(__file__).resolve().parents[1] / "rust/src"
Module = tuple[str, ...]


@pytest.mark.slow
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


def rust_imports(root: Path) -> set[tuple[Module, Module]]:
    """Return (importer, imported) for each path that begins with `crate`, `super` or `self`."""
    files = {module_of(path.relative_to(root)): path for path in root.rglob("*.rs")}
    found: set[tuple[Module, Module]] = set()
    for module, file in files.items():
        code = re.sub(r"//.*", "", file.read_text().partition("#[cfg(test)]\nmod tests")[0])
        for prefix, items in re.findall(r"\b((?:crate|super|self)::(?:\w+::)*)(\w+|\{[^;]*)", code):
            for item in re.findall(r"[\w:]+", items):
                path = resolved(module, prefix + item)
                while path not in files:  # the rest names an item of the module
                    path = path[:-1]
                found.add((module, path))
    return found


def module_of(file: Path) -> Module:
    return file.parent.parts if file.stem in ("mod", "lib") else file.with_suffix("").parts


def resolved(module: Module, path: str) -> Module:
    for name in path.split("::"):
        module = {"crate": (), "super": module[:-1], "self": module}.get(name, (*module, name))
    return module


def rust_order(root: Path) -> list[Module]:
    """Sort the modules of each folder by their imports. Raises CycleError.

    A folder counts as one module among its neighbours. Its files may use its `mod.rs`.
    """
    sorter: TopologicalSorter[Module] = TopologicalSorter()
    for importer, imported in rust_imports(root):
        for depth, (one, other) in enumerate(zip(importer, imported, strict=False), 1):
            if one != other:
                sorter.add(importer[:depth], imported[:depth])
                break
    return list(sorter.static_order())


@pytest.mark.parametrize(
    ("lower", "upper"),
    [
        (("runtime",), ("server",)),
        (("runtime", "core"), ("runtime", "conn")),
        (("x509", "constraints"), ("x509", "certificate")),
    ],
)
def test_rust_imports_have_no_cycles(lower: Module, upper: Module) -> None:
    order = rust_order(RUST)
    assert order.index(lower) < order.index(upper)


@pytest.mark.parametrize(
    "line", ["use super::a::A;", "use super::{c, a::A};", "fn f(_: crate::x::y::a::A) {}"]
)
def test_a_rust_cycle_is_found_however_it_is_written(tmp_path: Path, line: str) -> None:
    (tmp_path / "x/y").mkdir(parents=True)
    for name, text in {"lib": "", "x/y/a": "use super::b::B;", "x/y/b": line}.items():
        (tmp_path / f"{name}.rs").write_text(text)
    with pytest.raises(CycleError):
        rust_order(tmp_path)
