"""Identifiers, unit constants and the `@value` decorator, used by all packages."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final, NewType, TypeAlias, TypeVar, dataclass_transform

T = TypeVar("T")


@dataclass_transform(frozen_default=True)
def value(cls: type[T]) -> type[T]:
    """Make a slotted dataclass that is frozen for the type checker only, at no run-time cost."""
    return dataclass(slots=True, unsafe_hash=True)(cls)


MemberId = NewType("MemberId", int)
ClusterId = NewType("ClusterId", int)
LeaseId = NewType("LeaseId", int)
Term = NewType("Term", int)
Index = NewType("Index", int)

TransportEvent: TypeAlias = tuple[Any, ...]
"""A tuple whose first item decides the types of the others; `_transport.pyi` lists them."""
JsonObject: TypeAlias = dict[str, Any]
"""A decoded JSON object; its reader checks the values that it uses."""

KIB: Final = 1024
MIB: Final = 1024 * KIB
GIB: Final = 1024 * MIB
NS_PER_MS: Final = 1_000_000
NS_PER_S: Final = 1_000_000_000
