"""Indexes into `meta`, the tuple that describes a caller (see `_transport.pyi`).

It is a tuple because indexing is cheaper than attribute access. All calls on a connection that send
the same headers share one instance.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, TypeAlias

from corum.errors import EtcdError

METADATA_KEYS: Final = ("token", "authorization", "hasleader", "client-api-version")
"""The headers that the transport passes on; they come first in `meta`, and are None if absent."""
TOKEN: Final = 0
AUTHORIZATION: Final = 1
HAS_LEADER: Final = 2
"""The header that is "true" if the client wants an error when there is no leader."""
CLIENT_VERSION: Final = 3
CONNECTION: Final = 4
PEER: Final = 5
"""Address and certificate of the client."""
DEADLINE: Final = 6
"""The call's deadline in monotonic ns, or None."""

Meta: TypeAlias = tuple[Any, ...]

HTTP_CONNECTION: Final = -1
"""The `CONNECTION` of requests that did not come as gRPC."""


def http_meta(token: str, peer: object) -> Meta:
    """Describe the caller of a plain HTTP request."""
    return (None, token or None, None, None, HTTP_CONNECTION, peer, None)


def is_http(meta: Meta) -> bool:
    return bool(meta[CONNECTION] == HTTP_CONNECTION)


class Postponed(EtcdError):
    """The call cannot be decided yet; `Admission.wait` repeats it when it can."""


class UnconfirmedDenial(Postponed):
    """This member's state denies a write, but may lack a new permission or the end of an alarm.

    etcd decides when it applies the entry. Here the call is repeated once, after a read index.
    """

    def __init__(self, error: EtcdError) -> None:
        super().__init__(error.code, error.text)
        self.error = error


Again: TypeAlias = Callable[[EtcdError | None], None]
"""`again(None)` repeats a postponed call, `again(error)` refuses it."""
