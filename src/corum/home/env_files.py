"""Reads `NAME=value` files as a shell does, and refuses what a shell would expand or run."""

from __future__ import annotations

import re
from collections.abc import Container
from typing import Final

_PART: Final = re.compile(
    r"""'(?P<single>[^']*)'
      | "(?P<double>(?:[^"\\$`]|\\.)*+)"
      | \\(?P<escaped>.)
      | (?P<blanks>[ \t]++)(?![#\n]|[A-Z_][A-Z0-9_]*=)
      | [^ \t\n'"\\$`;]++""",
    re.VERBOSE | re.DOTALL,
)
"""A part of a value. As for systemd, blanks inside a value need no quotes."""
_NAME: Final = re.compile(r"[ \t]*(?:export[ \t]+)?([A-Za-z_]\w*)[ \t]*=(?![ \t]*~)", re.ASCII)
_END: Final = re.compile(r"[ \t]*(?:#.*)?\n")
_COMMENT: Final = re.compile(r"[ \t]*(?:[#;].*)?\n")


def parse(text: str) -> dict[str, str]:
    """Raises ValueError, whose text begins with the line's number and never quotes a value."""
    text = text.removeprefix("\ufeff").replace("\r\n", "\n") + "\n"
    found: dict[str, str] = {}
    at = 0
    while at < len(text):
        end = _COMMENT.match(text, at)
        if not end and (name := _NAME.match(text, at)):
            found[name[1]], at = _value(text, name.end())
            end = _END.match(text, at)
        if not end:
            line = text.count("\n", 0, at) + 1
            raise ValueError(
                f"{line}: expected one NAME=value. Nothing is expanded: write the value out, and "
                "put it in single quotes if it has one of $ ` ; ~"
            )
        at = end.end()
    return found


def without(text: str, names: Container[str]) -> str:
    """Return the text without the lines that set these variables."""
    lines = re.findall(r"(?:\\\n|.)*\n?", text.removeprefix("\ufeff"))
    return "".join(line for line in lines if not ((name := _NAME.match(line)) and name[1] in names))


def _value(text: str, at: int) -> tuple[str, int]:
    """Return the value that begins at `at`, and where it ends."""
    parts: list[str] = []
    while part := _PART.match(text, at):
        match part.lastgroup:
            case "single":
                parts.append(part["single"])
            case "double":
                parts.append(re.sub(r'\\(?:\n|([$`"\\]))', r"\1", part["double"]))
            case "escaped":
                parts.append(part["escaped"].strip("\n"))
            case "blanks":
                parts.append(" " if parts else "")
            case _:
                parts.append(part[0])
        at = part.end()
    return "".join(parts), at
