"""Converts a client's credentials for HTTP requests, and for learners, which cannot issue
tokens."""

from __future__ import annotations

import ssl
from contextlib import suppress
from typing import Any

from corum import Client
from corum.client import methods
from corum.client.options import Tls
from corum.client.sockets import tls_context
from corum.errors import AUTH_NOT_ENABLED
from corum.pb import rpc


def ssl_context(tls: Tls) -> ssl.SSLContext:
    """Return an SSL context that verifies servers as the client does. Raises OSError."""
    return tls_context(tls)


def with_token(arguments: dict[str, Any]) -> dict[str, Any]:
    """Replace user and password in arguments of `corum.Client` by a token. Raises ClientError."""
    user, password = arguments["user"], arguments["password"]
    arguments = {**arguments, "user": None, "password": None}
    if user is not None:
        request = rpc.AuthenticateRequest(name=user, password=password or "")
        with Client(**arguments) as client, suppress(AUTH_NOT_ENABLED):
            arguments["token"] = client.session.call(methods.AUTHENTICATE, request).token
    return arguments
