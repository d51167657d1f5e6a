"""`corum init`, `invite`, `join`, `member remove` and `backup use`. `home` does the work."""

from __future__ import annotations

import shlex
import sys
import time
from collections.abc import Callable, Generator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, Final, TypeVar

import click

from corum.cli.backup import duration
from corum.client.errors import ClientError
from corum.common.textfiles import pasted
from corum.home import layout
from corum.home.layout import Home, Refused

if TYPE_CHECKING:
    from corum.home.certificates import Authority
    from corum.home.machine import ThisMachine
    from corum.home.manager import Manager
    from corum.home.roster import Place, Roster, Secrets, Side

F = TypeVar("F", bound=Callable[..., Any])
T = TypeVar("T")

WAIT_S: Final = 60.0
INVITATION_LIFE_MAX_S: Final = 7 * 86_400
pem_file = click.Path(exists=True, dir_okay=False, path_type=Path)


def _home_at(_context: click.Context, _option: click.Parameter, path: Path) -> Home:
    return Home(path)


home_option = click.option(
    "--home",
    envvar=layout.VARIABLE,
    default=str(layout.DEFAULT),
    show_default=True,
    type=click.Path(file_okay=False, path_type=Path),
    callback=_home_at,
    help="directory with all files of this machine's member",
)


def _place_options(command: F) -> F:
    address = "IP address or host name by which members and clients reach the machine"
    ports = "for clients; the next three are for peers and metrics"
    command = click.option("--port", default=2379, show_default=True, help=ports)(command)
    command = click.option("--name", help="name of the member  [default: its address]")(command)
    return click.option("--address", required=True, metavar="HOST", help=address)(command)


@contextmanager
def plain_errors() -> Generator[None]:
    try:
        yield
    except PermissionError as error:
        advice = "run the command as root or as the home's owner, or give --home"
        raise click.ClickException(f"{error}: {advice}") from None
    except (Refused, ClientError, OSError) as error:
        raise click.ClickException(str(error)) from None


def note(text: str) -> None:
    click.echo(text, err=True)


def manage(home: Home, work: Callable[[Manager], T]) -> T:
    """Repeat `work` on a voter's cluster until it is done. Raises ClickException."""
    from corum.home.manager import manager_of, retry

    with plain_errors(), manager_of(home) as manager:
        return retry(partial(work, manager), note, WAIT_S)


def supplied_authority(chain: Path | None, key: Path | None, flag: str) -> Authority | None:
    from corum.home.certificates import Authority

    if chain is None and key is None:
        return None
    if chain is None or key is None:
        raise click.UsageError(f"give both {flag} and {flag}-key")
    try:
        texts = (pasted(path.read_bytes()) for path in (chain, key))
        return Authority.supplied(*texts, now_s=time.time())
    except (ValueError, OSError) as error:
        raise click.ClickException(f"{chain} with {key}: {error}") from None


@click.command()
@_place_options
@click.option("--backup", metavar="STORE", help="keep an encrypted backup in a directory or in S3")
@click.option("--clients-ca", type=pem_file, help="your authority for clients, and its issuers")
@click.option("--clients-ca-key", type=pem_file, help="key file for --clients-ca")
@click.option("--members-ca", type=pem_file, help="your authority for members, and its issuers")
@click.option("--members-ca-key", type=pem_file, help="key file for --members-ca")
@home_option
def init(
    address: str, name: str | None, port: int, backup: str | None, home: Home, **files: Path | None
) -> None:
    """Found a secure cluster, with this machine as its first member.

    The cluster has mutual TLS with two authorities, users, compaction, metrics and an audit log.
    The command refuses a home that has been used. After an interruption, run it again.
    """
    from corum.home import steps
    from corum.home.machine import ThisMachine, checked_backup
    from corum.home.roster import SIDES, Place
    from corum.home.rotation import require_usable

    supplied: dict[Side, Authority] = {}
    with plain_errors(), home.setting_up():
        place, machine = Place.checked(name, address, port), ThisMachine(home)
        steps.require_unused(home)
        for side in SIDES:
            pair = files[f"{side}_ca"], files[f"{side}_ca_key"]
            if authority := supplied_authority(*pair, f"--{side}-ca"):
                if any(other.key == authority.key for other in supplied.values()):
                    raise Refused("with one authority, clients could act as members: give two")
                require_usable(authority, place.hosts)
                supplied[side] = authority
        store = None if backup is None else checked_backup(home, backup)
        steps.init(home, machine, place, supplied, store)
        click.echo(f"Founded a cluster with the member {place.name} at {place.client_url}.")
        if store:
            _name_backup_key(home)
        _finish(home, machine, place)


def _name_backup_key(home: Home) -> None:
    path = home.file(layout.BACKUP_KEY)
    click.echo(f"Copy {path} to a safe place: without it the backup cannot be restored.")


def _finish(home: Home, machine: ThisMachine, place: Place) -> None:
    """Wait until the service's member serves, or say how to start the member."""
    from corum import Client
    from corum.common.retry import Blocked
    from corum.home import contents
    from corum.home.manager import ClientMailbox, retry
    from corum.home.roster import KEY

    def serves() -> None:
        has_voted = contents.own_machine(home, contents.own_roster(home)).has_voted
        if has_voted or place.is_replica:
            options = home.connection().replace(endpoints=[place.client_url])
            with Client.from_options(options) as client:
                if ClientMailbox(client).get(KEY):
                    return
        raise Blocked(f"{place.name} is still starting or catching up")

    if not machine.service.exists:
        path = shlex.quote(str(home.path))
        click.echo(f"Start the member with: corum member run --home {path}")
        return
    try:
        retry(serves, note, 5 * WAIT_S)
    except Refused:
        raise Refused(
            "the home is complete, but its member does not serve yet: see `journalctl -u corum`"
        ) from None
    click.echo("The member runs as the service corum.")


@click.command()
@_place_options
@click.option("--replica", is_flag=True, help="a read replica: it never votes or signs")
@click.option("--ttl", type=duration, default="1h", show_default=True, help="time until it expires")
@home_option
def invite(
    address: str, name: str | None, port: int, replica: bool, ttl: float, home: Home
) -> None:
    """Print an invitation with which one machine can join, once.

    Pipe it to `corum join -` on that machine, and keep it secret until then. A new invitation for
    the same address replaces it. To bring back a machine that has lost its home, invite it again.
    """
    from corum.home import admissions
    from corum.home.roster import Place

    if ttl > INVITATION_LIFE_MAX_S:
        raise click.BadParameter("an invitation lasts at most 7d", param_hint="--ttl")
    with plain_errors():
        asked = Place.checked(name, address, port, is_replica=replica)

    def edit(roster: Roster, secrets: Secrets) -> str:
        known = roster.at(asked)
        place = asked if name or not known else Place(known.place.name, asked.host, port, replica)
        return admissions.invite(roster, secrets, place, time.time() + ttl).encode()

    invitation = manage(home, lambda manager: manager.change(edit))
    manage(home, lambda manager: manager.match_users())
    click.echo(invitation)


@click.command()
@click.argument("file")
@home_option
def join(file: str, home: Home) -> None:
    """Make this machine a member, with the invitation in FILE, or with - on standard input.

    The machine makes its own keys, and the cluster signs certificates for the invited address.
    After an interruption, run the command again, with the same invitation or a new one.
    """
    from corum import Client, errors
    from corum.client.errors import Unavailable
    from corum.client.options import Options
    from corum.home import contents, steps
    from corum.home.machine import ThisMachine, make_store
    from corum.home.manager import ClientMailbox, retry, temporary_login
    from corum.repair.admin import REVOKED

    if file.startswith(steps.INVITATION):
        raise click.UsageError("other users can read arguments: pipe the invitation to `join -`")
    with plain_errors():
        source: BinaryIO = sys.stdin.buffer if file == "-" else Path(file).open("rb")  # noqa: SIM115
        with source:
            text = pasted(source.read(steps.INVITATION_BYTES_MAX))
        invitation, machine = steps.Invitation.decode(text), ThisMachine(home)
        with (
            home.setting_up(),
            temporary_login(invitation.ca, invitation.certificate, invitation.key) as tls,
            Client.from_options(Options(invitation.endpoints, tls=tls)) as client,
        ):
            joining = steps.Join(home, machine, invitation, ClientMailbox(client))

            def attempt() -> None:
                try:
                    joining.attempt()
                except errors.AUTH_PERMISSION_DENIED:
                    raise Refused(steps.SPENT) from None
                except Unavailable as error:
                    if REVOKED in str(error):
                        raise Refused(steps.SPENT) from None
                    if "certificate" in str(error):
                        raise Refused(f"{error}. Compare the clocks, and invite again") from None
                    raise

            retry(attempt, note, WAIT_S)
        place = invitation.place
        try:
            make_store(home, "" if place.is_replica else contents.own_roster(home).store)
        except OSError as error:
            note(f"This machine cannot write the backup: {error}")
        click.echo(f"The cluster has admitted {place.name} at {place.client_url}.")
        _finish(home, machine, place)


@click.command("remove")
@click.argument("name")
@home_option
def remove_member(name: str, home: Home) -> None:
    """Remove the machine NAME from a cluster of `corum init`, for good.

    This removes its member, and ends its login and its invitations. Run it on another machine.
    """
    from corum import errors
    from corum.common.retry import Blocked
    from corum.home import contents
    from corum.home.admissions import member_at

    def forget(roster: Roster, _: Secrets) -> None:
        roster.dismiss(one for one in (*roster.machines, *roster.invited) if one.place.name == name)

    def find(manager: Manager) -> Place:
        roster = manager.roster()
        places = {one.place.name: one.place for one in (*roster.invited, *roster.machines)}
        if name not in places:
            raise Refused(f"no machine is called {name}; the cluster has {', '.join(places)}")
        if contents.own_machine(home, roster).place.name == name:
            raise Refused(f"this machine is {name}: run the command on another voter")
        return places[name]

    def remove(manager: Manager) -> None:
        try:
            if member := member_at(manager.client.members(), place):
                manager.client.remove_member(member.member_id)
        except (errors.UNHEALTHY, errors.MEMBER_NOT_FOUND) as error:
            raise Blocked(str(error)) from None

    place = manage(home, find)
    manage(home, remove)
    manage(home, lambda manager: manager.change(forget))
    manage(home, lambda manager: manager.match_users())
    manage(home, remove)  # it may have rejoined meanwhile
    click.echo(f"Removed {name}. Its disk still holds the data and keys: erase it.")


@click.command("use")
@click.argument("store")
@home_option
def use_store(store: str, home: Home) -> None:
    """Have the voters of a cluster of `corum init` keep their backup in STORE.

    Another store must be empty, and gets a new key. With the same store, the command only replaces
    the AWS_* variables by those of this shell.
    """
    from corum.home import contents
    from corum.home.machine import checked_backup

    current = manage(home, lambda manager: manager.roster().store)
    with plain_errors():
        backup = checked_backup(home, store, current)
    manage(home, lambda manager: manager.change(backup.record))

    def applied(manager: Manager) -> None:
        roster = manager.roster()
        manager.require_applied(roster, [contents.own_machine(home, roster).user])

    manage(home, applied)
    _name_backup_key(home)
