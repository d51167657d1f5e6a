"""No option of `corum` silently drops a value."""

from collections.abc import Iterator

import click
import pytest

from corum.cli.corum.program import program
from support.homes import run


def options_below(
    command: click.Command, *path: str
) -> Iterator[tuple[tuple[str, ...], click.Option]]:
    for option in command.params:
        if isinstance(option, click.Option) and not option.is_flag:
            yield path, option
    for name, below in getattr(command, "commands", {}).items():
        yield from options_below(below, *path, name)


@pytest.mark.slow
def test_every_option_takes_several_values_or_warns_without_quoting_a_password() -> None:
    for path, option in options_below(program):
        flag = max(option.opts, key=len)
        shown = run(*path, "--version", flag, "value-1", option.opts[-1], "value-2").output
        assert (f"{flag} was given more than once" in shown) != option.multiple, (path, flag)
        assert ("value-1" in shown) != (option.multiple or flag in ("--user", "--password"))


def test_gos_spelling_counts_too() -> None:
    assert run("confd", "--help", "-prefix=/a", "--prefix=/b").output.count("Ignored: '/a'") == 1


def test_equal_values_and_another_programs_arguments_get_no_warning() -> None:
    assert "Warning" not in run("init", "--help", "--name=a", "--name", "a").output
    assert "Warning" not in run("member", "run", "--help", "--home=a", "--", "--home=b").output
