"""Turns gRPC's channel options and the certificate files into the transport's settings."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from corum._transport import ChannelSettings
from corum.client.options import Options
from corum.client.streams import channel_settings
from corum.common.addresses import parse

if TYPE_CHECKING:
    from corum.client.streams import Routing

AUTHORITY_OPTION = "grpc.default_authority"
PROXY_OPTION = "grpc.enable_http_proxy"
SERVER_NAME_OPTION = "grpc.ssl_target_name_override"


def server_name_in(grpc_options: Mapping[str, Any]) -> str | None:
    """Return the name that the server's certificate must have, if it is not the host's."""
    if name := grpc_options.get(SERVER_NAME_OPTION):
        return name
    authority = grpc_options.get(AUTHORITY_OPTION)
    return parse(authority, usual_port=443).host if authority else None


def settings_of(options: Options, grpc_options: Mapping[str, Any]) -> ChannelSettings:
    """Reads the certificate files, because programs delete them once they have a client."""
    routing: Routing = {"authority": grpc_options.get(AUTHORITY_OPTION) or None}
    if PROXY_OPTION in grpc_options:
        routing["uses_proxy"] = bool(grpc_options[PROXY_OPTION])
    return channel_settings(options, keeps_files=True, **routing)
