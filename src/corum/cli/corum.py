"""The command `corum`, for everything that etcd's own commands do not offer."""

from __future__ import annotations

import click
from rich.console import Console
from rich.table import Table

from corum.cli.backup import backup
from corum.cli.cluster import cluster
from corum.cli.confd import confd
from corum.cli.dns import dns
from corum.cli.doctor import doctor
from corum.cli.edits import export, history, import_keys, rollback, undo
from corum.cli.member import member
from corum.cli.metadata import metadata
from corum.cli.run import run
from corum.cli.top import top
from corum.cli.usage import usage
from corum.cli.v2_commands import copy_v2, discovery
from corum.common.versions import BUILD_VERSION


@click.group(context_settings={"help_option_names": ["-h", "--help"]})
def program() -> None:
    """Run and examine clusters, and programs that use them, beyond etcd's own commands."""


for command in (cluster, confd, copy_v2, discovery, dns, doctor, member, metadata, run):
    program.add_command(command)
for command in (backup, export, history, import_keys, rollback, top, undo, usage):
    program.add_command(command)


@program.command()
def version() -> None:
    """Print the installed versions, and the version of etcd that corum reports."""
    import platform
    from importlib.metadata import PackageNotFoundError
    from importlib.metadata import version as installed

    from corum.common.versions import DEFAULT, EMULATED

    table = Table(show_header=False, box=None, pad_edge=False)
    table.add_row("corum", BUILD_VERSION)
    table.add_row("etcd", EMULATED[DEFAULT].server)
    table.add_row("Python", platform.python_version())
    for package in ("lmdb", "protobuf"):
        try:
            table.add_row(package, installed(package))
        except PackageNotFoundError:
            table.add_row(package, "missing")
    Console().print(table)


def _take_version(command: click.Command, name: str) -> None:
    """Add --version to `command` and all its subcommands."""
    if not any("--version" in parameter.opts for parameter in command.params):
        click.version_option(BUILD_VERSION, prog_name=name)(command)
    if isinstance(command, click.Group):
        for below in command.commands.values():
            _take_version(below, f"{name} {below.name}")


_take_version(program, "corum")


def main() -> int:
    """Run the command line of this process and return the exit status."""
    program(prog_name="corum")
    return 0


if __name__ == "__main__":
    main()
