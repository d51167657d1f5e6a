"""`corum recover`: the command for a lost quorum. `repair` does the work."""

from __future__ import annotations

import os
import shlex
import time
from collections.abc import Generator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from corum.cli.backup import STORE_VARIABLE, key_file_option, time_option, use_s3_settings
from corum.cli.connection import connection_of, home_backup, login_options, member_home
from corum.cli.homes import plain_errors
from corum.cli.progress import progress_bar
from corum.common import progress
from corum.common.plain_text import printable, table
from corum.home import layout
from corum.home.layout import Home

if TYPE_CHECKING:
    from corum.repair.backups import Backups
    from corum.repair.choice import Plan
    from corum.repair.machine import Machine
    from corum.repair.survey import Survey


@click.command()
@click.argument("flags", nargs=-1, type=click.UNPROCESSED, metavar="[-- ETCD-FLAGS]")
@click.option(
    "--store", metavar="STORE", envvar=STORE_VARIABLE, help="the backup  [default: the home's]"
)
@key_file_option
@time_option
@click.option("--from", "wanted", metavar="COPY", help="take this copy of the table, not the best")
@click.option("--dry-run", is_flag=True, help="show the table and the plan, but recover nothing")
@click.option("--yes", is_flag=True, help="do not ask")
@click.option("--address", metavar="HOST", help="set up a home at this address, from the backup")
@click.option("--name", help="with --address: name of a new member  [default: its address]")
@click.option("--port", default=2379, show_default=True, help="with --address: the client port")
@login_options
def recover(flags: tuple[str, ...], **options: Any) -> None:
    """Bring back a cluster that has lost its quorum, from a survivor or the backup.

    Run it on one machine, whose member may be running or not. It lists every copy of the data
    that it can reach, proposes the one that loses least, says what is lost, and asks. It refuses
    while the cluster has a quorum, or its backup is still being written. --time takes the backup
    as of that time.

    This machine becomes the first member of a cluster with a new id and higher revisions. The
    others join it when `corum member run` starts them. All set their old files aside. After an
    interruption, run the command again.

    Without a home, give the member's settings as to etcd: ETCD_* variables, or flags after --.
    """
    from corum.repair.backups import NAME

    home = member_home(bool(flags)) or (Home(layout.DEFAULT) if options["address"] else None)
    backups = _backups(options, home)
    if options["time_ns"] is not None:
        if backups is None or options["wanted"] not in (None, NAME):
            raise click.UsageError("--time is a point of the backup: give --store, and no --from")
        options["wanted"] = NAME
    with _reported(), ExitStack() as stack:
        if home is None:
            machine = stack.enter_context(closing(_by_hand(flags, options, backups)))
            if agreed := _ask(machine, backups, options, None):
                _act(machine, *agreed, None)
        elif flags:
            raise click.UsageError(
                f"the settings are in {home.file(layout.SETTINGS)}: give no more"
            )
        else:
            _at_home(home, options, backups, stack)


@contextmanager
def _reported() -> Generator[None]:
    from corum.apps.backup.errors import BackupError
    from corum.config import ConfigError
    from corum.daemon.tls import TlsError
    from corum.membership.bootstrap import BootstrapError
    from corum.repair.survey import Refused
    from corum.telemetry import logs

    logs.configure(level="warn")
    try:
        with plain_errors():
            yield
    except ConfigError as error:
        raise click.ClickException(f"the member's settings are invalid: {error.text}") from None
    except (Refused, BackupError, TlsError, BootstrapError) as error:
        raise click.ClickException(str(error)) from None


def _backups(options: dict[str, Any], home: Home | None) -> Backups | None:
    from corum.home.recovering import backup_in_roster
    from corum.repair.backups import Backups

    own = home_backup() if home else {}
    if own and not options["key_file"]:
        options["key_file"] = Path(own["CORUM_BACKUP_KEY_FILE"])
    if home and not own and options["key_file"]:
        with plain_errors():
            own = backup_in_roster(home, options["key_file"])
    use_s3_settings(own)
    store = options["store"] or own.get(STORE_VARIABLE)
    return Backups(store, options["key_file"], options["time_ns"]) if store else None


def _by_hand(flags: tuple[str, ...], options: dict[str, Any], backups: Backups | None) -> Machine:
    from corum import config as configuration
    from corum.repair.machine import Machine

    try:
        config = configuration.parse(flags, os.environ)
    except (configuration.HelpWanted, configuration.VersionWanted):
        raise click.UsageError("see etcd --help") from None
    if not (config.given & {"data-dir", "name"} or os.path.exists(config.data_dir)):
        raise click.UsageError(
            "give this machine's --home, or its member's settings: ETCD_* variables, or etcd's "
            "flags after --. On a new machine, give --address, --store and --key-file"
        )
    source = click.get_current_context().get_parameter_source("endpoints")
    connection = connection_of(options)
    # The default address may belong to another cluster.
    given = () if source is ParameterSource.DEFAULT else connection.endpoints
    return Machine(config, connection, given, backups)


def _at_home(
    home: Home, options: dict[str, Any], backups: Backups | None, stack: ExitStack
) -> None:
    from corum.home.recovering import machine_of, new_voter
    from corum.home.roster import Place

    address = options["address"]
    place = Place.checked(options["name"], address, options["port"]) if address else None
    with progress_bar():
        voter = new_voter(home, place, backups, options["key_file"])
    asking = stack.enter_context(voter.for_survey()) if voter else home
    machine = stack.enter_context(machine_of(asking, backups))
    if agreed := _ask(machine, backups, options, home):
        if voter:
            with home.setting_up():
                voter.set_up()
            machine = stack.enter_context(machine_of(home, backups))
            machine.survey()
        _act(machine, *agreed, home)


def _ask(
    machine: Machine, backups: Backups | None, options: dict[str, Any], home: Home | None
) -> tuple[Survey, Plan] | None:
    """Show the table and the plan. Return them if the operator agrees, and work is left."""
    from corum.repair.choice import choose
    from corum.repair.survey import COLUMNS

    seen = machine.survey()
    click.echo(table([COLUMNS, *(tuple(map(printable, row)) for row in seen.rows())]))
    click.echo()
    if machine.is_committed() or (seen.is_recovered and not options["wanted"]):
        click.echo("This machine has been recovered already.")
        if not options["dry_run"]:
            machine.install()
            _finish(seen, home)
        return None
    plan = choose(seen, options["wanted"] or "", time.time_ns())
    if backups:
        _watch(backups, seen, is_dry_run=options["dry_run"])
    source = plan.source.name
    _say(f"Plan: found a new cluster on {seen.local.name}, with the data of {source}. This loses:")
    for loss in plan.losses:
        _say(loss, "  - ")
    for warning in plan.warnings:
        _say(warning, "Warning: ")
    if options["dry_run"]:
        click.echo("Nothing was changed.")
        return None
    try:
        if not options["yes"]:
            click.confirm("Recover?", abort=True)
    except click.Abort:
        raise click.ClickException("nothing was changed. --yes skips the question") from None
    return seen, plan


def _watch(backups: Backups, seen: Survey, *, is_dry_run: bool) -> None:
    """Raise Refused if an agent still saves the cluster."""
    from corum.repair.act import WATCH_S, may_be_written, require_idle_store

    if not may_be_written(seen, time.time_ns()):
        return
    if is_dry_run:
        _say("The backup is recent. A recovery refuses if it is still being written.")
        return
    _say(f"The backup is recent. Checking for {WATCH_S} s that it is no longer being written.")
    with progress_bar():

        def wait(second: int) -> None:
            time.sleep(1)
            progress.report("Watching the backup", second, WATCH_S)

        require_idle_store(backups.end_ns, wait)


def _act(machine: Machine, seen: Survey, plan: Plan, home: Home | None) -> None:
    from corum.repair.act import carry_out

    with progress_bar():
        successor = carry_out(machine, seen, plan)
    for note in machine.notes:
        _say(note, "Warning: ")
    _say(
        f"Recovered as cluster {successor.cluster:x}, at revision {plan.revision}. Any old files "
        f"are kept as {machine.data.member}.replaced-TIME."
    )
    _finish(seen, home)


def _finish(seen: Survey, home: Home | None) -> None:
    """Start the member if that is possible, and say what is left to do."""
    from corum.home.service import Service

    local, service = seen.local, home and Service(home)
    flags = click.get_current_context().params["flags"]
    words = ("--home", str(home.path)) if home else ("--", *flags) if flags else ()
    command = shlex.join(("corum", "member", "run", *words))
    # Without its settings, the command would start an empty member with etcd's defaults.
    how = "" if home else ", with the same ETCD_* variables as this command"
    if service and service.exists:
        service.start()
    if local.returns or (service and service.exists):
        _say(f"{local.name} is starting.")
    else:
        _say(f"Now start {local.name}{how}: {command}")
    if home:
        _say(
            "Each other machine returns when its member runs, if it knows this address. If it does "
            "not, or has lost its home, keep its member stopped, and run here: "
            "corum invite --address ADDRESS | ssh MACHINE corum join -"
        )
    else:
        _say(
            "Each other member returns when `corum member run` starts it, or has started it. If "
            "this address is new to it, first add this member to its --initial-cluster."
        )


def _say(text: str, prefix: str = "") -> None:
    """Print one line, unwrapped, so that a command in it can be copied."""
    click.echo(prefix + printable(text))
