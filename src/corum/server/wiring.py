"""`@wired`: for parts of a node that work with many others."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeVar, dataclass_transform

T = TypeVar("T")


@dataclass_transform(kw_only_default=True, eq_default=False)
def wired(cls: type[T]) -> type[T]:
    """The constructor takes each field by name; `Node` calls it."""
    return dataclass(slots=True, eq=False, repr=False, kw_only=True)(cls)
