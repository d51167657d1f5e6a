"""Converts a client's credentials for HTTP requests, and for learners, which cannot issue
tokens."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from corum import Client
from corum.client import methods
from corum.errors import AUTH_NOT_ENABLED
from corum.pb import rpc


def with_token(arguments: dict[str, Any]) -> dict[str, Any]:
    """Replace user and password in arguments of `corum.Client` by a token. Raises ClientError."""
    user, password = arguments["user"], arguments["password"]
    arguments = {**arguments, "user": None, "password": None}
    if user is not None:
        request = rpc.AuthenticateRequest(name=user, password=password or "")
        with Client(**arguments) as client, suppress(AUTH_NOT_ENABLED):
            arguments["token"] = client.session.call(methods.AUTHENTICATE, request).token
    return arguments
