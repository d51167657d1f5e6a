"""The argument of a service's methods."""

from __future__ import annotations

from typing import Any

from corum.common.values import value
from corum.pb.codec.known_fields import encoded
from corum.server.core.callers import Meta


@value
class Rpc:
    """A decoded and authorized request."""

    id: int
    """The transport's id of the call."""
    request: Any
    meta: Meta
    user: bytes
    """The caller's fields for the header of a log entry; empty while authentication is off."""

    @property
    def message(self) -> bytes:
        """The request's bytes for a log entry."""
        return encoded(self.request)
