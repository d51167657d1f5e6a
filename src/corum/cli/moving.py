"""Prints for `corum doctor --move` and `corum init --from`. `moving` does the work."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import click
from click.core import ParameterSource

from corum.cli.connection import connection_of

if TYPE_CHECKING:
    from corum.moving.swap import Report


def swap_report(settings: str | None, options: dict[str, object], typed: dict[str, str]) -> Report:
    """Examine this machine's member. Its own login fills in for options that were not given.

    `typed` has the options that advice must repeat. Raises ClickException.
    """
    from corum.apps.doctor.findings import Shell
    from corum.home.layout import Refused
    from corum.moving import machine_checks, setups, swap

    source = click.get_current_context().get_parameter_source
    try:
        setup = setups.find(settings)
        config, findings = machine_checks.read_settings(setup)
        if config is None:
            return swap.refusal(setup, findings)
        login = swap.login_of(config)
        login = {name: login[name] for name in login if source(name) is ParameterSource.DEFAULT}
        connection = connection_of(options | login)
        login.pop("endpoints", None)
        shell = Shell(login | typed, {name for name, text in os.environ.items() if text})
        return swap.examine(setup, config, findings, connection, shell)
    except PermissionError as error:
        raise click.ClickException(f"{error}: run the command as root") from None
    except (Refused, OSError, ValueError) as error:
        raise click.ClickException(str(error)) from None
