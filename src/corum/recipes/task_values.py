"""The contents, results and failures of tasks, as programs see them. Pure."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import fields, is_dataclass
from datetime import UTC, datetime
from typing import Any

from corum.client.requests import to_bytes
from corum.common.values import value

ERROR_CHARS_MAX = 2_000


@value
class FailedTask:
    """A task without attempts left. `error` describes the last one; `content` is undecoded."""

    task_id: str
    content: bytes
    attempts: int
    error: str
    failed_at: datetime


def encoded(content: Any, kind: Any) -> bytes:
    """Encode a content or a result. Raises TypeError or ValueError if it is no `kind`."""
    if kind is bytes:
        return to_bytes(content)
    from corum.client.codec import to_json

    data = to_bytes(to_json(content))
    read = decoded(data, kind)  # the sender can correct a mistake, and the reader cannot
    if _count_bytes(read) != _count_bytes(content):  # JSON has only text for both
        raise ValueError(f"the value has bytes where {kind} has text, or text where it has bytes")
    return data


def _count_bytes(content: Any) -> int:
    kind: Any = content.__class__
    if is_dataclass(kind):
        return sum(_count_bytes(getattr(content, field.name)) for field in fields(kind))
    if issubclass(kind, Mapping):
        return sum(map(_count_bytes, content.values()))
    if issubclass(kind, list | tuple | set | frozenset):
        return sum(map(_count_bytes, content))
    return issubclass(kind, bytes | bytearray | memoryview)


def decoded(data: bytes, kind: Any) -> Any:
    """Raises ValueError."""
    if kind is bytes:
        return data
    from corum.client.codec import from_json

    return from_json(data, kind)


def failure_record(error: BaseException | str, attempts: int, limit: int) -> str:
    text = error if isinstance(error, str) else f"{type(error).__name__}: {error}"
    now = datetime.now(UTC).isoformat(timespec="seconds")
    return json.dumps(
        {"attempts": attempts, "error": text[:ERROR_CHARS_MAX], "at": now, "limit": limit}
    )


def own_limit(record: bytes) -> int:
    """Return the number of attempts that a failed task was submitted with, or 0."""
    return json.loads(record).get("limit", 0)


def failed_task(ident: bytes, content: bytes, record: bytes) -> FailedTask:
    found = json.loads(record)
    failed_at = datetime.fromisoformat(found["at"])
    return FailedTask(ident.decode(), content, found["attempts"], found["error"], failed_at)
