"""Classes made by `@value` behave as dataclasses do."""

import copy
import dataclasses
import importlib
import inspect
import pickle
import re
from pathlib import Path

import pytest

import corum
from corum.common.values import value


def declared() -> type:
    class Pair:
        left: bytes
        right: int = 7

        def total(self) -> int:
            return len(self.left) + self.right

    return Pair


@value
class Point:
    x: int
    y: int = 0


@pytest.mark.parametrize(
    "observe",
    [
        lambda kind: repr(kind(b"a")),
        lambda kind: (kind(b"a") == kind(b"a", 7), kind(b"a") != kind(b"b"), kind(b"a") == 1),
        lambda kind: hash(kind(right=1, left=b"a")),
        lambda kind: kind(b"ab").total(),
        lambda kind: (kind.__match_args__, kind.__slots__, hasattr(kind(b""), "__dict__")),
        lambda kind: str(inspect.signature(kind)),
        lambda kind: dataclasses.asdict(dataclasses.replace(kind(b"a"), right=1)),
        lambda kind: [(field.name, field.default) for field in dataclasses.fields(kind)],
        lambda kind: repr(copy.deepcopy(kind(b"a", 2))),
    ],
)
def test_each_first_use_gives_the_result_of_a_dataclass(observe):
    standard = dataclasses.dataclass(slots=True, unsafe_hash=True)
    ours = value(declared())
    assert observe(ours) == observe(ours) == observe(standard(declared()))


def test_a_value_survives_pickling_and_replacing():
    assert pickle.loads(pickle.dumps(Point(1, 2))) == Point(1).__replace__(y=2)


def test_own_methods_stay_and_subclasses_inherit():
    @value
    class Secret:
        text: str

        def __repr__(self) -> str:
            return "hidden"

    class Password(Secret):
        pass

    assert (repr(Password("a")), Password("a").text) == ("hidden", "a")
    assert Secret("a") != Password("a")


def test_factories_and_bases_work_too():
    @value
    class Route(Point):
        steps: list[int] = dataclasses.field(default_factory=list)

    assert (Route(1).y, Route(1).steps) == (0, [])
    assert Route(1).steps is not Route(1).steps


@pytest.mark.slow
def test_dataclasses_accept_every_value_of_the_package():
    """A mistake such as a mutable default would otherwise show only at the class's first use."""
    package = Path(corum.__file__).parent
    declared = []
    for file in package.rglob("*.py"):
        parts = file.relative_to(package.parent).with_suffix("").parts
        for name in re.findall(r"^@value\nclass (\w+)", file.read_text(), re.MULTILINE):
            module = importlib.import_module(".".join(parts).removesuffix(".__init__"))
            declared.append(getattr(module, name))
    assert len(declared) > 100
    for kind in declared:
        assert dataclasses.fields(kind), kind
