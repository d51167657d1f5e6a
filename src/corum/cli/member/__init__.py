"""`corum member`: commands that start and replace members, using the client API.

Read `admin` (steps that both commands take), then `replacement`. For `run`, read `start` (its
decisions), `local_data` and `beacon` (how members without data find each other).
"""

from __future__ import annotations

import os
import signal
import sys

import click
from click.core import ParameterSource

from corum.cli.connection import client_arguments, cluster_options


@click.group()
def member() -> None:
    """Start or replace a member with one command instead of several of etcdctl."""


@member.command()
@click.argument("flags", nargs=-1, type=click.UNPROCESSED, metavar="-- ETCD-FLAGS")
@cluster_options
@click.pass_context
def run(context: click.Context, flags: tuple[str, ...], **options: object) -> None:
    """Start a member, whatever state its data directory is in, and become `etcd`.

    With good data, the member starts. Without data, it bootstraps a new cluster if all members of
    --initial-cluster are new, too. If the cluster exists, it sets damaged files aside, removes its
    old identity, joins as a learner and is promoted. In all other cases it waits and logs why.

    ETCD_* variables and --config-file work as they do for etcd. The options below log in to the
    cluster as root. --endpoints has no default here: the members of --initial-cluster are asked.
    """
    for number in (signal.SIGTERM, signal.SIGINT):  # PID 1 ignores signals without a handler
        signal.signal(number, lambda received, _: os._exit(128 + received))
    from corum.cli.member import start

    arguments = client_arguments(options)
    if context.get_parameter_source("endpoints") is ParameterSource.DEFAULT:
        arguments["endpoints"] = ""  # the default address may belong to another cluster
    sys.exit(start.run(flags, arguments))


@member.command()
@click.argument("old")
@click.argument("new_peer_url")
@click.option(
    "--name", metavar="NAME", help="name of the new member, for the printed start command"
)
@click.option(
    "--timeout",
    "timeout_s",
    type=click.FloatRange(min=0),
    default=600,
    show_default=True,
    help="seconds to wait until the new member has caught up",
)
@click.option("--dry-run", is_flag=True, help="check and print the plan, but change nothing")
@cluster_options
def replace(
    old: str,
    new_peer_url: str,
    name: str | None,
    timeout_s: float,
    dry_run: bool,
    **options: object,
) -> None:
    """Replace the member OLD by a new member at NEW-PEER-URL.

    OLD is a name or an id, as `etcdctl member list` prints it. If the new member has several peer
    URLs, separate them with commas.

    The command checks the cluster and prints its plan. It adds the new member as a learner, prints
    how to start it, waits until it has caught up, promotes it, and removes OLD. After an
    interruption, run the same command again.
    """
    from corum.cli.member.admin import Admin, Blocked
    from corum.cli.member.replacement import Replacement
    from corum.client.errors import ClientError
    from corum.config.urls import BadUrl, parse_list

    try:
        admin = Admin(client_arguments(options))
        urls = parse_list(new_peer_url)
    except (ValueError, BadUrl) as error:
        raise click.UsageError(str(error)) from None
    try:
        replacement = Replacement(admin, old, urls, name, timeout_s)
        if dry_run:
            admin.check_root(admin.view())
    except (Blocked, ClientError, ValueError) as error:
        raise click.ClickException(f"{error}. Nothing was changed.") from None
    replacement.print_plan()
    if dry_run:
        return
    try:
        replacement.run()
    except (Blocked, ClientError) as error:
        raise click.ClickException(f"{error}. To continue, run the same command again.") from None
