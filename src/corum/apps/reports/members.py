"""Fetches reports from members over HTTP, with the credentials of a `corum.Client`."""

from __future__ import annotations

import json
import socket
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from typing import Any, Final

from corum import errors
from corum.apps.credentials import ssl_context, with_token
from corum.client.errors import DeadlineExceeded, Unavailable, Unreachable
from corum.client.options import TIMEOUT_S, Tls, target
from corum.common.addresses import parse
from corum.common.plain_text import printable
from corum.common.values import MIB, JsonObject

REPORT_BYTES_MAX: Final = 64 * MIB
_EXPIRED: Final = (errors.INVALID_AUTH_TOKEN.text, errors.AUTH_OLD_REVISION.text)
_DENIED: Final = (errors.AUTH_PERMISSION_DENIED.text, errors.USER_EMPTY.text)


class ReportError(Exception):
    """A report is not available. The message is meant for the operator."""


class Members:
    """Logs in once, and again when the token expires. Raises ClientError, ReportError."""

    def __init__(self, arguments: dict[str, Any]) -> None:
        self._credentials = arguments
        self.arguments = _log_in(arguments)

    def fetch(self, endpoint: str, path: str, timeout_s: float = TIMEOUT_S) -> JsonObject:
        try:
            return self._fetch(endpoint, path, timeout_s)
        except ReportError as error:
            if str(error) not in _EXPIRED:
                raise
        self.arguments = _log_in(self._credentials)
        return self._fetch(endpoint, path, timeout_s)

    def _fetch(self, endpoint: str, path: str, timeout_s: float) -> JsonObject:
        token = self.arguments.get("token")
        try:
            with closing(_Connection(endpoint, self.arguments["tls"], timeout_s)) as connection:
                connection.request("GET", path, headers={"Authorization": token} if token else {})
                response = connection.getresponse()
                if response.status == HTTPStatus.NOT_FOUND:
                    raise ReportError("no such report: it runs Go etcd or an older corum")
                document: JsonObject = json.loads(response.read(REPORT_BYTES_MAX))
        except TimeoutError:
            raise ReportError("no answer in time; run `corum doctor`") from None
        except (OSError, HTTPException, ValueError) as error:
            raise ReportError(printable(str(error))) from None
        if response.status == HTTPStatus.OK:
            return document
        message = printable(str(document.get("message")))
        if message in _DENIED:
            message += ". Use --user, or --cert and --key, of a user with the role root"
        raise ReportError(message)


def _log_in(arguments: dict[str, Any]) -> dict[str, Any]:
    try:
        return with_token(arguments)
    except Unreachable:
        raise
    except (DeadlineExceeded, Unavailable) as error:
        raise ReportError(
            f"cannot log in: {error}. A login by password needs a quorum: "
            "use --cert and --key instead, or run `corum doctor`"
        ) from None


class _Connection(HTTPConnection):
    """An HTTP connection to any kind of client URL: TCP or Unix socket, with or without TLS."""

    def __init__(self, endpoint: str, tls: Tls | None, timeout_s: float) -> None:
        self._url = url = parse(target(endpoint, tls=tls is not None))
        self._tls = tls or Tls()
        super().__init__("localhost" if url.is_unix else url.host, url.port, timeout_s)

    def connect(self) -> None:
        if self._url.is_unix:
            self.sock = socket.socket(socket.AF_UNIX)
            self.sock.settimeout(self.timeout)
            self.sock.connect(self._url.host)
        else:
            super().connect()
        if self._url.scheme in ("https", "unixs"):
            self.sock = ssl_context(self._tls).wrap_socket(self.sock, server_hostname=self.host)
