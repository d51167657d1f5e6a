"""Programs and scripts written for an earlier release still run."""

import enum
import importlib
import inspect
import json
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, get_type_hints

import pytest
from click.testing import CliRunner

from corum.cli import command, etcd
from corum.cli.corum.program import program
from corum.cli.etcdctl.commands import PROGRAM as ETCDCTL
from corum.cli.etcdutl.commands import PROGRAM as ETCDUTL
from corum.client import results
from support.releases import RELEASES

MODULES = (
    *("corum.client.errors", "corum.client.options", "corum.client.requests"),
    *("corum.client.results", "corum.errors", "corum.recipes", "corum.v2", "corum.pytest_plugin"),
    *("corum.etcd3", "corum"),
)
"""Longer names first."""
PROGRAMS: dict[str, Callable[[list[str]], object]] = {
    "corum": lambda words: print(CliRunner().invoke(program, words).output),
    "etcd": etcd.main,
    "etcdctl": lambda words: command.run(ETCDCTL, words),
    "etcdutl": lambda words: command.run(ETCDUTL, words),
}

Argument = tuple[str, str, bool]
"""Name, kind, and whether it may be left out."""


def found(path: str) -> Any:
    """The object at `path`, unbound; raises AttributeError."""
    module = next(name for name in MODULES if path.startswith(name + "."))
    thing: Any = importlib.import_module(module)
    for name in path.removeprefix(module + ".").split("."):
        if inspect.isclass(thing):
            if any(name in inspect.get_annotations(one) for one in thing.__mro__):
                return None  # a field
            thing = inspect.getattr_static(thing, name)
            thing = getattr(thing, "__func__", thing)
        else:
            thing = getattr(thing, name)
    return thing


def calls(arguments: list[Argument]) -> Iterator[tuple[list[str], dict[str, str]]]:
    """The shortest call, the longest, and the longest with keywords, where a value is the name."""
    fixed = [one for one in arguments if not one[1].startswith("VAR_")]
    for chosen in ([one for one in fixed if not one[2]], fixed):
        yield (
            [name for name, kind, _ in chosen if kind.startswith("POSITIONAL")],
            {name: name for name, kind, _ in chosen if kind == "KEYWORD_ONLY"},
        )
    yield (
        [name for name, kind, _ in fixed if kind == "POSITIONAL_ONLY"],
        {name: name for name, kind, _ in fixed if kind != "POSITIONAL_ONLY"},
    )


def complaints(offers: dict[str, Any]) -> Iterator[str]:
    for path, arguments in offers["names"].items():
        try:
            thing = found(path)
        except AttributeError:
            yield f"{path} is gone"
            continue
        if not isinstance(arguments, list) or not callable(thing):
            continue
        if isinstance(thing, enum.EnumType):
            continue  # its arguments are Python's, and differ between versions
        signature = inspect.signature(thing)
        own = [one for one in signature.parameters.values() if one.name not in ("self", "cls")]
        signature = signature.replace(parameters=own)
        for positional, named in calls(arguments):
            try:
                taken = signature.bind(*positional, **named).arguments
            except TypeError as error:
                yield f"{path}{signature}: {error}"
                continue
            for name, given in taken.items():
                if isinstance(given, str) and given != name:
                    yield f"{path}{signature}: {given} has another place"


@pytest.fixture(params=RELEASES)
def offers(request: pytest.FixtureRequest) -> dict[str, Any]:
    return json.loads(Path(__file__).with_name(f"{request.param}-offers.json").read_text())


def test_released_names_and_arguments_still_exist(offers: dict[str, Any]) -> None:
    assert list(complaints(offers)) == []


@pytest.mark.parametrize(
    "path", ["corum.Client.compact", "corum.Tls.__init__", "corum.recipes.Queue.get"]
)
def test_annotations_that_could_be_evaluated_still_can(path: str) -> None:
    assert "return" in get_type_hints(found(path))


def test_the_fields_of_a_result_can_be_evaluated() -> None:
    assert get_type_hints(results.DeleteResult.__init__)["header"] is results.Header


def test_released_commands_and_flags_still_exist(
    offers: dict[str, Any], capfd: pytest.CaptureFixture[str]
) -> None:
    def page(words: list[str]) -> str:
        PROGRAMS[words[0]]([*words[1:], "--help"])
        return "".join(capfd.readouterr())

    for name, flags in offers["flags"].items():
        words = name.split()
        text = page(words)
        if words[1:]:
            assert text != page(words[:-1]), f"{name} is gone"  # its parent's page is shown
        assert set(flags) <= set(re.findall(r"(?<![\w-])--[a-z][a-z0-9-]+", text)), name
