"""Converts values to JSON, and text or JSON to the type that a caller asks for. Pure.

A type is a scalar, an enum, a list, tuple or dict of types, a union, a dataclass, a TypedDict or a
pydantic model. Nothing is coerced: "1" is no number. Fields that a dataclass lacks are ignored, so
that programs of different versions can share a value.
"""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import timedelta
from enum import Enum, EnumType
from types import UnionType
from typing import Any, Literal, TypeVar, Union, get_args, get_origin, get_type_hints, is_typeddict

from corum.common.gotext import parse_bool, parse_duration
from corum.common.values import NS_PER_S

T = TypeVar("T")


def to_json(content: object) -> str:
    """Encode JSON values, dataclasses and pydantic models. Raises TypeError."""
    return json.dumps(content, default=_plain, separators=(",", ":"), ensure_ascii=False)


def _plain(content: Any) -> object:
    if hasattr(content, "model_dump"):
        return content.model_dump(mode="json", by_alias=True)
    if isinstance(content, Enum):
        return content.value
    if dataclasses.is_dataclass(content):
        return {field.name: getattr(content, field.name) for field in dataclasses.fields(content)}
    raise TypeError(f"{type(content).__name__} cannot be stored as JSON: convert it first")


def from_json(data: bytes, kind: type[T]) -> T:
    """Decode JSON as a `kind`. Raises ValueError."""
    return _converted(json.loads(data), kind)


def from_text(data: bytes, kind: type[T]) -> T:
    """Decode a setting as people write it: plain text, "true", "1m30s", or JSON for other types."""
    return _parsed(data.decode(), kind)


def _parsed(text: str, kind: Any) -> Any:
    if kind in (str, int, float):
        return kind(text)
    if kind is bool:
        return parse_bool(text.strip())
    if kind is timedelta:
        return timedelta(seconds=parse_duration(text.strip()) / NS_PER_S)
    with suppress(ValueError):
        return _converted(json.loads(text), kind)
    return _converted(text, kind)  # a word without quotes, for an enum or a Literal


def _converted(found: Any, kind: Any) -> Any:
    kind = getattr(kind, "__supertype__", kind)  # of a NewType
    origin, inner = get_origin(kind) or kind, get_args(kind)
    actual: Any = found.__class__
    if origin in (Any, object) or (origin is Literal and found in inner):
        return found
    if origin in (Union, UnionType):
        for choice in inner:
            with suppress(ValueError):
                return _converted(found, choice)
    elif hasattr(origin, "model_validate"):
        return kind.model_validate(found)
    elif actual is dict and (dataclasses.is_dataclass(kind) or is_typeddict(kind)):
        return _record(found, kind)
    elif type(origin) is EnumType:
        return kind(found)
    elif actual is list and origin is tuple:
        kinds = inner if inner and ... not in inner else (inner or (Any,))[:1] * len(found)
        if len(kinds) == len(found):
            return tuple(map(_converted, found, kinds))
    elif actual is list and origin in (list, Sequence) and inner:
        return [_converted(item, inner[0]) for item in found]
    elif actual is dict and origin in (dict, Mapping) and inner:  # JSON's keys are always text
        read = _converted if inner[0] in (Any, object) else _parsed
        return {read(key, inner[0]): _converted(found[key], inner[1]) for key in found}
    elif actual is origin or (actual, origin) == (int, float):
        return float(found) if origin is float else found
    raise ValueError(f"{json.dumps(found)[:100]} is not of the type {kind}")


def _record(found: dict[str, Any], kind: Any) -> Any:
    types = get_type_hints(kind)
    fields = {name: _converted(item, types[name]) for name, item in found.items() if name in types}
    if missing := sorted(set(getattr(kind, "__required_keys__", ())) - set(fields)):
        raise ValueError(f"{kind.__name__} needs {', '.join(missing)}")
    for field in getattr(kind, "__dataclass_fields__", {}).values():
        if not field.init:  # the class computes it
            fields.pop(field.name, None)
    try:
        return kind(**fields)
    except TypeError as error:  # a field is missing
        raise ValueError(str(error)) from None
