"""Identifiers, unit constants and the `@value` decorator, used by all packages."""

from __future__ import annotations

import sys
from collections.abc import Callable
from datetime import timedelta
from typing import Any, Final, NewType, TypeAlias, TypeVar, dataclass_transform

T = TypeVar("T")


@dataclass_transform(frozen_default=True)
def value(cls: type[T]) -> type[T]:
    """Make a slotted dataclass that is frozen for the type checker only, at no run-time cost.

    Each method is generated at its first use. `dataclass` would generate them at import, which
    takes 0.5 ms for a class, and importing `dataclasses` takes 10 ms.
    """
    if not _is_plain(cls):
        from dataclasses import dataclass

        return dataclass(slots=True, unsafe_hash=True)(cls)
    names = tuple(cls.__annotations__)
    left_out = (*names, "__dict__", "__weakref__")
    body = {name: item for name, item in vars(cls).items() if name not in left_out}
    body |= {"__slots__": names, "__match_args__": names, "__qualname__": cls.__qualname__}
    for name in ("__init__", "__eq__", "__hash__", "__repr__"):
        if body.get(name) is None:
            body[name] = _Deferred(_method, cls)
    for name in ("__dataclass_fields__", "__dataclass_params__"):  # for `replace` and `asdict`
        body[name] = _Deferred(_dataclass_attribute, cls)
    made: Any = type(cls.__name__, (), body | {"__replace__": _replace})
    return made


def _is_plain(cls: type) -> bool:
    """Whether the class has no base, and uses no feature of dataclasses but default values."""
    types = str(cls.__annotations__)
    return (
        cls.__bases__ == (object,)
        and not hasattr(cls, "__post_init__")
        and not any(word in types for word in ("ClassVar", "InitVar", "KW_ONLY"))
        and not any(type(item).__module__ == "dataclasses" for item in vars(cls).values())
    )


class _Deferred:
    """A class attribute that replaces itself by `make(declared, name)` when it is first read."""

    def __init__(self, make: Callable[[type, str], object], declared: type) -> None:
        self._make, self._declared = make, declared

    def __set_name__(self, owner: type, name: str) -> None:
        self._owner, self._name = owner, name

    def __get__(self, instance: object, kind: type | None = None) -> object:
        made: Any = self._make(self._declared, self._name)
        setattr(self._owner, self._name, made)
        return made.__get__(instance, kind) if callable(made) else made


def _method(declared: type, name: str) -> object:
    """Generate the method `name` as `dataclass` would."""
    fields = declared.__annotations__
    own = "".join(f"self.{field}, " for field in fields)
    others = "".join(f"other.{field}, " for field in fields)
    shown = ", ".join(f"{field}={{self.{field}!r}}" for field in fields)
    parameters, body = {
        "__init__": (", ".join(fields), "; ".join(f"self.{field} = {field}" for field in fields)),
        "__eq__": (
            "other",
            f"return ({own}) == ({others}) if type(other) is type(self) else NotImplemented",
        ),
        "__hash__": ("", f"return hash(({own}))"),
        "__repr__": ("", f"return f'{{type(self).__qualname__}}({shown})'"),
    }[name]
    scope: dict[str, Any] = {}
    module = vars(sys.modules[declared.__module__])  # where `get_type_hints` finds the names
    exec(f"def {name}(self, {parameters}): {body or 'pass'}", module, scope)
    method = scope[name]
    method.__qualname__ = f"{declared.__qualname__}.{name}"
    if name == "__init__":
        defaults = vars(declared)
        method.__defaults__ = tuple(defaults[field] for field in fields if field in defaults)
        method.__annotations__ = {**fields, "return": None}
    return method


def _dataclass_attribute(declared: type, name: str) -> object:
    from dataclasses import dataclass

    kind: type[object] = declared
    return getattr(dataclass(init=False, repr=False, eq=False)(kind), name)


def _replace(self: Any, /, **changes: object) -> object:
    """Support `copy.replace` of Python 3.13."""
    return type(self)(**{name: getattr(self, name) for name in self.__match_args__} | changes)


MemberId = NewType("MemberId", int)
ClusterId = NewType("ClusterId", int)
LeaseId = NewType("LeaseId", int)
Index = NewType("Index", int)

Seconds: TypeAlias = float | timedelta
TransportEvent: TypeAlias = tuple[Any, ...]
"""A tuple whose first item decides the types of the others; `_transport.pyi` lists them."""
JsonObject: TypeAlias = dict[str, Any]
"""A decoded JSON object; its reader checks the values that it uses."""

KIB: Final = 1024
MIB: Final = 1024 * KIB
GIB: Final = 1024 * MIB
NS_PER_MS: Final = 1_000_000
NS_PER_S: Final = 1_000_000_000
