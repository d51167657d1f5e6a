"""Lists the possible mutants of a source file, and swaps changed code into the running process.

Only the bodies of functions are mutated. Assertions are left alone, since they have no effect while
the code is right. So are module constants, most of which tune speed.
"""

from __future__ import annotations

import ast
import copy
import gc
import hashlib
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from types import CodeType, FunctionType

SWAPS: dict[type[ast.AST], type[ast.AST]] = {
    ast.Lt: ast.LtE,
    ast.Gt: ast.GtE,
    ast.Eq: ast.NotEq,
    ast.In: ast.NotIn,
    ast.Is: ast.IsNot,
    ast.Add: ast.Sub,
    ast.And: ast.Or,
}
SWAPS |= {new: old for old, new in SWAPS.items()}
OPPOSITES = {"min": "max", "max": "min", "any": "all", "all": "any"}
NOT_RUN = ("annotation", "returns", "decorator_list", "args")
"""Fields of a function or an annotated assignment that are not part of the running code."""
HITS = "__lines_run__"
"""The global name of the set in which an instrumented module records its lines."""


@dataclass(frozen=True)
class Mutant:
    file: Path
    line: int
    """The first line of the changed statement."""
    number: int
    """Its place among the file's mutants."""
    name: str
    """Says what changes. It has no line number, so it survives edits elsewhere in the file."""

    def rank(self, seed: int) -> bytes:
        """Return its place in a random order that does not depend on the other mutants."""
        return hashlib.sha256(f"{seed} {self.name}".encode()).digest()


@dataclass(frozen=True)
class _Change:
    function: str
    statement: ast.stmt
    old: ast.AST
    new: ast.AST


def mutants_of(file: Path, label: str) -> list[Mutant]:
    """Return all mutants of a file, whose names begin with `label`."""
    found: list[Mutant] = []
    seen: Counter[str] = Counter()
    for number, change in enumerate(_changes(ast.parse(file.read_text()))):
        new = "(removed)" if isinstance(change.new, ast.If) else _text(change.new)
        name = f"{label} {change.function}: {_text(change.old)} => {new}"
        if isinstance(change.old, ast.Constant | ast.Name):
            name += f" in {_text(change.statement)}"
        seen[name] += 1
        name += f" #{seen[name]}" if seen[name] > 1 else ""
        found.append(Mutant(file, change.statement.lineno, number, name))
    return found


def mutated(mutant: Mutant) -> ast.Module:
    """Return the mutant's file with its change. Every line keeps its number."""
    tree = ast.parse(mutant.file.read_text())
    change = list(_changes(tree))[mutant.number]
    return ast.fix_missing_locations(_Replace(change).visit(tree))


def _text(node: ast.AST) -> str:
    return ast.unparse(node).partition("\n")[0][:100]


def _changes(node: ast.AST, scope: str = "") -> Iterator[_Change]:
    for child in ast.iter_child_nodes(node):
        if isinstance(child, ast.ClassDef):
            yield from _changes(child, f"{scope}{child.name}.")
        elif isinstance(child, ast.FunctionDef):
            for statement in child.body:
                yield from _changes_in(statement, statement, scope + child.name)


def _changes_in(node: ast.AST, statement: ast.stmt, function: str) -> Iterator[_Change]:
    if isinstance(node, ast.Assert):
        return
    if isinstance(node, ast.stmt):
        statement = node
    if isinstance(node, ast.If | ast.IfExp):
        yield _Change(function, statement, node.test, ast.Constant(False))
    if isinstance(node, ast.BoolOp):  # one of the conditions is forgotten
        for operand in node.values:
            yield _Change(function, statement, operand, ast.Constant(isinstance(node.op, ast.And)))
    for new in _variants(node):
        yield _Change(function, statement, node, new)
    skipped = NOT_RUN if isinstance(node, ast.FunctionDef | ast.AnnAssign) else ()
    for field, value in ast.iter_fields(node):
        for child in value if isinstance(value, list) else [value]:
            if isinstance(child, ast.AST) and field not in skipped:
                yield from _changes_in(child, statement, function)


def _variants(node: ast.AST) -> Iterator[ast.AST]:
    """Yield the faulty forms of one node, without looking into its children."""
    if isinstance(node, ast.Compare):
        for place, operator in enumerate(node.ops):
            operators = [*node.ops[:place], SWAPS[type(operator)](), *node.ops[place + 1 :]]
            yield ast.Compare(node.left, operators, node.comparators)
    elif isinstance(node, ast.BinOp | ast.BoolOp | ast.AugAssign) and type(node.op) in SWAPS:
        new = copy.copy(node)
        new.op = SWAPS[type(node.op)]()
        yield new
    elif isinstance(node, ast.UnaryOp) and isinstance(node.op, ast.Not):
        yield node.operand
    elif isinstance(node, ast.Constant) and isinstance(node.value, int):
        yield ast.Constant(not node.value if isinstance(node.value, bool) else node.value + 1)
    elif isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load) and node.id in OPPOSITES:
        yield ast.Name(OPPOSITES[node.id], ast.Load())
    elif _has_only_effects(node):
        yield ast.If(ast.Constant(False), [node], [])  # deleting it could change a closure's names


def _has_only_effects(node: ast.AST) -> bool:
    """Whether a statement can go without leaving a local name undefined."""
    if isinstance(node, ast.Assign):
        return all(isinstance(target, ast.Attribute | ast.Subscript) for target in node.targets)
    if isinstance(node, ast.Expr):
        return isinstance(node.value, ast.Call)
    return isinstance(node, ast.Raise | ast.Break | ast.Continue | ast.Delete)


class _Replace(ast.NodeTransformer):
    def __init__(self, change: _Change) -> None:
        self._change = change

    def visit(self, node: ast.AST) -> ast.AST:
        if node is self._change.old:
            return ast.copy_location(self._change.new, node)
        return self.generic_visit(node)


class _Record(ast.NodeTransformer):
    """Puts `HITS.add(line)` before each statement of each function."""

    def visit(self, node: ast.AST) -> ast.AST | list[ast.AST]:
        self.generic_visit(node)
        is_docstring = isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
        if not isinstance(node, ast.stmt) or is_docstring or node.col_offset == 0:
            return node
        (call,) = ast.parse(f"{HITS}.add({node.lineno})").body
        for part in ast.walk(call):
            ast.copy_location(part, node)
        return [call, node]


class LiveCode:
    """The loaded functions of some files. Swapping their code takes milliseconds, and no import."""

    def __init__(self, files: list[Path]) -> None:
        self._functions: dict[Path, list[FunctionType]] = defaultdict(list)
        wanted = {str(file): file for file in files}
        for thing in gc.get_objects():
            if type(thing) is FunctionType and thing.__code__.co_filename in wanted:
                self._functions[wanted[thing.__code__.co_filename]].append(thing)

    def plant(self, mutant: Mutant) -> None:
        self._swap(mutant.file, mutated(mutant))

    def instrument(self) -> dict[str, set[int]]:
        """Return, for each file, a set to which its statements add their line when they run."""
        hits: dict[str, set[int]] = {}
        for file, functions in self._functions.items():
            functions[0].__globals__[HITS] = hits[str(file)] = set()
            self._swap(file, _Record().visit(ast.parse(file.read_text())))
        return hits

    def _swap(self, file: Path, tree: ast.Module) -> None:
        module = compile(tree, file, "exec", dont_inherit=True)
        codes = {_key(code): code for code in _codes(module)}
        for function in self._functions[file]:
            if "<" not in function.__code__.co_qualname:  # an inner one is part of the outer code
                function.__code__ = codes[_key(function.__code__)]


def _codes(code: CodeType) -> Iterator[CodeType]:
    for inner in code.co_consts:
        if isinstance(inner, CodeType):
            yield inner
            yield from _codes(inner)


def _key(code: CodeType) -> tuple[str, int]:
    return code.co_qualname, code.co_firstlineno
