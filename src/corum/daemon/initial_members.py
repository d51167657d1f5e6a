"""Finds the initial member list, from flags, a discovery service, DNS or running members.

A member that already has a log skips this step.
"""

from __future__ import annotations

import os
from dataclasses import replace
from typing import TYPE_CHECKING

from corum.common.versions import major_minor
from corum.config.urls import BadUrl, parse_cluster
from corum.daemon import host_names
from corum.membership.bootstrap import BootstrapError, FirstList, static
from corum.telemetry.logger import Logger

if TYPE_CHECKING:
    from corum import _transport
    from corum.config import Config
    from corum.daemon.settings import Settings


def of_flags(settings: Settings, config: Config, logger: Logger) -> Settings:
    """Return `settings` with the initial cluster filled in.

    Discovery may wait for other members.

    Raises BootstrapError, ClusterFull.
    """
    mine = list(settings.initial_advertise_peer_urls)
    token = settings.initial_cluster_token
    joins = config.initial_cluster_state == "existing"
    if not joins and os.environ.get("CORUM_RESTORE_FROM"):
        raise BootstrapError(
            "CORUM_RESTORE_FROM is set, but etcd would start an empty cluster: "
            "start this member with `corum member run`, or remove the variable"
        )
    if joins and (config.discovery or config.discovery_endpoints):
        raise BootstrapError(
            "discovery URL should not be set when joining existing initial cluster"
        )
    if config.discovery:
        from corum.daemon import discovery

        token = config.discovery
        logger("info", "joining discovery cluster", discovery_url=token)
        text = discovery.join(token, config.name, mine, config.discovery_proxy, logger)
    elif config.discovery_endpoints:
        from corum.daemon import discovery_v3

        token = config.discovery_token
        endpoints = list(config.discovery_endpoints)
        logger("info", "joining discovery cluster", discovery_endpoints=endpoints)
        options = discovery_v3.options_of(config)
        text = discovery_v3.join(options, token, config.name, mine, logger)
    elif config.discovery_srv:
        from corum.daemon import dns_srv

        suffix = config.discovery_srv_name
        text = dns_srv.cluster(config.discovery_srv, suffix, config.name, mine)
    else:
        text = config.initial_cluster
    try:
        members = parse_cluster(text)
    except BadUrl as error:
        raise BootstrapError(f"error setting up initial cluster: {error}") from None
    return replace(settings, initial_cluster=members, initial_cluster_token=token)


def check_version(found: str | None, own: str) -> None:
    """Raise BootstrapError if the cluster's version is too new for this member."""
    if found is not None and major_minor(own) < major_minor(found):
        raise BootstrapError(
            "invalid downgrade; server version is lower than determined cluster version"
        )


def first_list(settings: Settings, tls: _transport.ClientTls | None, logger: Logger) -> FirstList:
    """Return the members of the cluster to create or join. Raises BootstrapError."""

    def unknown(url: str, problem: str) -> None:
        logger("warn", "failed to resolve URL Host", url=url, error=problem, retry_interval="1s")

    resolve = host_names.resolver(unknown)
    first = static(
        settings.initial_cluster,
        settings.initial_cluster_token,
        settings.node.name,
        settings.initial_advertise_peer_urls,
        resolve,
    )
    joins = settings.initial_cluster_state == "existing"
    if joins or len(first.members) > 1:
        from corum.daemon import joining

        if joins:
            return joining.join(
                first, settings.node.cluster_version, resolve, tls, settings.local_address
            )
        joining.check_unknown(first, tls, settings.local_address)
    return first
