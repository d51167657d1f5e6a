"""Parses the flags of `etcd gateway` and `etcd grpc-proxy`, and prints cobra-style help.

A command's code is imported once its flags are read.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Final

from corum.cli import flags as flagging
from corum.cli.flags import Flag
from corum.cli.proxy_flags import GATEWAY, GRPC_PROXY

COMMANDS: Final = {
    "gateway": ("the gateway", GATEWAY, "corum.cli.gateway"),
    "grpc-proxy": ("the grpc proxy", GRPC_PROXY, "corum.cli.grpc_proxy"),
}
"""Each proxy's name, description, flags, and the module with its `start(values)`."""

HELP: Final = Flag("help", "bool", False, "help for start", short="h")


def main(words: Sequence[str]) -> int:
    """Run `etcd <words>` and return the exit status. The first word is one of `COMMANDS`."""
    name = words[0]
    what, flags, module = COMMANDS[name]
    flags = (*flags, HELP)
    if "start" not in words[1:]:
        sys.stdout.write(_parent_page(name, what))
        return 0
    rest = list(words[1:])
    rest.remove("start")
    try:
        values, _, _ = flagging.parse(flags, rest)
    except flagging.FlagError as error:
        sys.stderr.write(f"Error: {error}\n{_usage(name, flags)}")
        return 1
    if values.boolean("help"):
        sys.stdout.write(f"start {what}\n\n{_usage(name, flags)}")
        return 0
    __import__(module)
    return sys.modules[module].start(values)


def _usage(name: str, flags: Sequence[Flag]) -> str:
    lines = [f"Usage:\n  etcd {name} start [flags]\n", "Flags:", *flag_lines(flags)]
    return "\n".join(lines) + "\n"


def _parent_page(name: str, what: str) -> str:
    return (
        f"{name} related command\n\nUsage:\n  etcd {name} [command]\n\n"
        f"Available Commands:\n  start       start {what}\n\n"
        f"Flags:\n  -h, --help   help for {name}\n\n"
        f'Use "etcd {name} [command] --help" for more information about a command.\n'
    )


def flag_lines(flags: Sequence[Flag]) -> list[str]:
    """Format flags as pflag's help does, with their type, description and non-empty default."""
    rows: list[tuple[str, str]] = []
    for flag in sorted(flags, key=lambda one: one.name):
        letter = f"-{flag.short}, " if flag.short else "    "
        kind = "" if flag.kind == "bool" else f" {flag.kind}"
        shown = f'"{flag.default}"' if flag.kind == "string" else flag.shown(flag.default)
        default = f" (default {shown})" if flag.default else ""
        rows.append((f"  {letter}--{flag.name}{kind}", flag.help + default))
    width = max(len(left) for left, _ in rows) + 3
    return [left.ljust(width) + right for left, right in rows]
