"""Parses JSON of any depth; the standard parser stops at the recursion limit.

A v2 snapshot nests two levels for every part of a path.
"""

from __future__ import annotations

import json
import re
from typing import Any, Final, TypeAlias

from corum.common.values import JsonObject

_BLANK: Final = re.compile(r"[ \t\n\r]*")
_scalar: Final = json.JSONDecoder().raw_decode
_Container: TypeAlias = JsonObject | list[Any]
_CLOSING: Final = {"{": "}", "[": "]"}


def loads(data: bytes) -> Any:
    """Parse JSON. Raises ValueError if it is invalid."""
    try:
        return json.loads(data)
    except RecursionError:
        return _loads_deep(data.decode())


def _loads_deep(text: str) -> Any:
    """Parse without recursion, about ten times slower. The standard scanner reads the scalars."""
    top: list[Any] = []
    inside: _Container = top
    name = ""
    above: list[tuple[_Container, str]] = []
    """The enclosing containers, each with its closing character."""
    at = _skip_whitespace(text, 0)
    while True:
        opening = text[at : at + 1]
        closing = _CLOSING.get(opening)
        if closing is None:
            scalar, at = _scalar(text, at)
            _put(inside, name, scalar)
        else:
            within: _Container = {} if opening == "{" else []
            _put(inside, name, within)
            above.append((inside, closing))
            inside = within
            at = _skip_whitespace(text, at + 1)
            if text[at : at + 1] != closing:
                if opening == "{":
                    name, at = _name(text, at)
                continue
        at = _skip_whitespace(text, at)
        while above and text[at : at + 1] == above[-1][1]:
            inside = above.pop()[0]
            at = _skip_whitespace(text, at + 1)
        if not above:
            if at < len(text):
                raise json.JSONDecodeError("Extra data", text, at)
            return top[0]
        if text[at : at + 1] != ",":
            raise json.JSONDecodeError("Expecting ',' delimiter", text, at)
        at = _skip_whitespace(text, at + 1)
        if above[-1][1] == "}":
            name, at = _name(text, at)


def _put(inside: _Container, name: str, found: object) -> None:
    if isinstance(inside, dict):
        inside[name] = found
    else:
        inside.append(found)


def _skip_whitespace(text: str, at: int) -> int:
    """Return the offset after any whitespace at `at`."""
    match = _BLANK.match(text, at)
    return match.end() if match else at


def _name(text: str, at: int) -> tuple[str, int]:
    """Parse an object's next field name; return it and the offset of its value."""
    if text[at : at + 1] != '"':
        raise json.JSONDecodeError("Expecting property name", text, at)
    name, at = _scalar(text, at)
    at = _skip_whitespace(text, at)
    if text[at : at + 1] != ":":
        raise json.JSONDecodeError("Expecting ':' delimiter", text, at)
    return name, _skip_whitespace(text, at + 1)
