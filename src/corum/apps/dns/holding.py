"""Keeps a key registered while its holder runs, also across outages of etcd."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Final

from corum.client.errors import (
    ClientError,
    DeadlineExceeded,
    NotFound,
    PermissionDenied,
    Unavailable,
)
from corum.client.requests import put, version
from corum.telemetry import logs

if TYPE_CHECKING:
    from collections.abc import Callable

    from corum import Client
    from corum.client import Lease

LOOK_S: Final = 5.0
"""Maximum time between two checks of the key."""
LOOKS_PER_TTL: Final = 3
CALL_S: Final = 5.0
"""Timeout of one call to etcd."""
_log = logs.get()


class Holder:
    """Writes a key with a lease, and writes it again if the key or the lease disappears.

    While the lease lives, a value that another client has written to the key is left alone.
    """

    def __init__(self, client: Client, key: str, value: str, ttl_s: int) -> None:
        self._client = client
        self._key = key
        self._value = value
        self._ttl_s = ttl_s
        self._lease: Lease | None = None
        self._last_error = ""

    def hold(self, pause: Callable[[float], bool], held: Callable[[], None]) -> None:
        """Keep the key registered until `pause(seconds)` returns True.

        `held` is called after the first registration.

        Raises ClientError for a permanent error before the first registration.
        """
        is_new = True
        try:
            while True:
                try:
                    self._register()
                    if is_new:
                        held()
                        is_new = False
                    if self._last_error:
                        _log.info("registered again", key=self._key)
                        self._last_error = ""
                except ClientError as error:
                    if is_new and not isinstance(error, Unavailable | DeadlineExceeded):
                        raise
                    self._complain(error)
                if pause(min(self._ttl_s / LOOKS_PER_TTL, LOOK_S)):
                    return
        finally:
            if self._lease is not None:
                with contextlib.suppress(ClientError):  # the lease expires anyway
                    self._lease.revoke(timeout_s=CALL_S)

    def _register(self) -> None:
        lease = self._lease
        if lease is not None and not lease.lost:
            write = put(self._key, self._value, lease=lease.lease_id)
            try:
                if self._client.txn([version(self._key) == 0], [write], timeout_s=CALL_S):
                    _log.warn("another client deleted the key: wrote it again", key=self._key)
                return
            except PermissionDenied:  # write-only user: rely on the lease alone
                return
            except NotFound:  # etcd has lost its data, including the lease
                lease.release()
        self._lease = None
        lease = self._client.lease(self._ttl_s, timeout_s=CALL_S)
        self._client.put(self._key, self._value, lease=lease, timeout_s=CALL_S)
        lease.keep_alive()
        self._lease = lease

    def _complain(self, error: ClientError) -> None:
        text = error.detail or str(error)
        if text != self._last_error:
            self._last_error = text
            _log.warn("the service is not registered; trying again", key=self._key, error=text)
