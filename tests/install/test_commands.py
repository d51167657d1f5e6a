"""Every module imports and every command starts with the Python and packages at hand."""

import importlib
import pkgutil
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

import click
import google.protobuf
import pytest
from click.testing import CliRunner

import corum
from corum.cli.corum.program import program
from support import installations, servers
from support.production import Production

pytestmark = pytest.mark.process


def subcommands(command: click.Command) -> Iterator[list[str]]:
    yield []
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from ([name, *rest] for rest in subcommands(command.get_command(context, name)))


def test_every_module_imports_and_every_command_has_help() -> None:
    for module in pkgutil.walk_packages(corum.__path__, "corum."):
        if not module.name.endswith(("__main__", "system.windows")):
            importlib.import_module(module.name)
    for words in subcommands(program):
        assert "Usage:" in CliRunner().invoke(program, [*words, "--help"]).output, words


def test_the_commands_work_on_a_production_cluster(production: Production) -> None:
    via = [production.follower()]
    for words in (
        ("etcdctl", "put", "k", "v"),
        ("etcdctl", "snapshot", "save", "copy.db"),
        ("etcdutl", "snapshot", "restore", "copy.db"),
        ("corum", "version"),
    ):
        done = production.run(*words, via=via, login="password")
        assert done.returncode == 0, done.stderr


def test_the_pytest_plugin_starts_a_member(tmp_path: Path) -> None:
    (tmp_path / "test_plugin.py").write_text(installations.PLUGIN_TEST)
    assert "1 passed" in installations.output((sys.executable, "-m", "pytest", "-q"), tmp_path)


def test_the_commands_work_with_the_pure_python_wheel_of_protobuf(our_program, tmp_path) -> None:
    """pip installs that wheel on musl."""
    (tmp_path / "google").mkdir()
    (tmp_path / "google/__init__.py").touch()
    (tmp_path / "google/protobuf").symlink_to(Path(google.protobuf.__file__).parent)
    hidden = {"PYTHONPATH": str(tmp_path)}
    with servers.running(our_program, tmp_path / "member", environment=hidden) as member:
        etcdctl = ("env", f"PYTHONPATH={tmp_path}", Path(sys.executable).with_name("etcdctl"))
        for words, printed in ((("put", "k", "v"), "OK\n"), (("get", "k"), "k\nv\n")):
            command = (*etcdctl, "--endpoints", member.endpoint, *words)
            assert installations.output(command, tmp_path) == printed


def test_a_build_reports_one_version_everywhere(our_program, tmp_path) -> None:
    release = tomllib.loads((servers.REPOSITORY / "pyproject.toml").read_text())["project"]
    assert corum.__version__.partition("+")[0] == release["version"]
    module = installations.output((sys.executable, "-m", "corum", "--version"), tmp_path)
    assert module == f"corum, version {corum.__version__}\n"
    daemon = installations.output((*our_program.argv, "--version"), tmp_path)
    assert f"Git SHA: corum-{corum.__version__}\n" in daemon
