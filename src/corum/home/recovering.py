"""Gives `corum recover` a home's settings, and makes a voter's home where there is none."""

from __future__ import annotations

import os
import time
from collections.abc import Generator
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Final

from corum import Client, config
from corum.apps.backup.errors import BackupError
from corum.auth.store import ROOT
from corum.client.errors import ClientError
from corum.client.options import Options, Tls
from corum.client.sockets import connect_error
from corum.home import contents, layout, steps
from corum.home.layout import Home, Refused, folder_for_keys, lines_of
from corum.home.machine import ThisMachine
from corum.home.manager import verified
from corum.home.roster import KEY, Place, Roster
from corum.repair.asking import STATUS_S
from corum.repair.backups import Backups
from corum.repair.machine import Machine

ROOT_LOGIN_S: Final = 86_400


@contextmanager
def machine_of(home: Home, backups: Backups | None) -> Generator[Machine]:
    """Renew certificates that have expired meanwhile, too. Raises Refused, ConfigError, OSError."""
    settings, roster = home.variables(layout.SETTINGS), contents.own_roster(home)
    contents.install(home, roster, time.time())
    own = contents.own_machine(home, roster)
    if not own.place.is_replica and settings.pop("ETCD_READ_REPLICA", None):
        home.write(layout.SETTINGS, lines_of(settings))  # `NewVoter` has made it a voter
    settings["ETCD_INITIAL_CLUSTER"] = contents.initial_cluster(roster, own.place)
    with (
        _as_root(home) as login,
        closing(Machine(config.parse([], settings), login, (), backups)) as machine,
    ):
        yield machine


@contextmanager
def _as_root(home: Home) -> Generator[Options]:
    """A survivor without a quorum cannot learn the user of a new machine, but it knows root."""
    roster, login = contents.own_roster(home), home.connection()
    own = contents.own_machine(home, roster)
    with NamedTemporaryFile("w", suffix=".crt") as file:
        if login.tls and (secrets := contents.own_secrets(home, roster)):
            authority = secrets.authority(roster.trust[contents.SIGNERS["login"]].current)
            file.write(authority.issue(ROOT, own.keys["login"], time.time() + ROOT_LOGIN_S))
            file.flush()
            tls = Tls(ca_file=login.tls.ca_file, cert_file=file.name, key_file=login.tls.key_file)
            login = login.replace(tls=tls)
        yield login


def _survivors_rosters(home: Home) -> list[bytes]:
    """Return the rosters in the data of the members that run, unverified."""
    found: list[bytes] = []
    with _as_root(home) as login:
        for url in (machine.place.client_url for machine in contents.own_roster(home).machines):
            if not connect_error(url):
                options = login.replace(endpoints=[url], timeout_s=STATUS_S)
                with suppress(ClientError), Client.from_options(options) as client:
                    if stored := client.get(KEY, serializable=True):
                        found.append(stored.value)
    return found


def backup_in_roster(home: Home, key_file: Path) -> dict[str, str]:
    """Return the store's variables for a home that has no agent, such as a replica's.

    Raises Refused, OSError.
    """
    if not home.has(layout.SETTINGS):
        return {}
    roster = contents.own_roster(home)
    secrets = steps.backup_secrets(roster, key_file.read_bytes())
    return {"CORUM_BACKUP_STORE": roster.store, **secrets.backup_variables} if secrets else {}


class NewVoter:
    """A machine that lacks the authorities' keys, and gets them with the backup's key.

    That is a new machine, or a replica. Methods raise Refused, BackupError, OSError.
    """

    def __init__(self, home: Home, roster: bytes, key_file: Path, place: Place) -> None:
        self._home = home
        self._roster = roster
        self._key = key_file.read_bytes()
        self._place = place

    def take_if_newer(self, document: bytes | None) -> None:
        """The rebuilt roster outranks all others, so an outdated one would undo removals."""
        if document and verified(document, Roster.decode(self._roster)):
            self._roster = document

    @contextmanager
    def for_survey(self) -> Generator[Home]:
        """Yield a home whose certificates the survivors accept, without changing the real one."""
        with folder_for_keys() as folder:
            trial = Home(folder)
            self._rebuild(trial)
            for document in _survivors_rosters(trial):
                self.take_if_newer(document)
            self._rebuild(trial)
            yield self._home if self._home.has(layout.SETTINGS) else trial

    def set_up(self) -> None:
        """Write the real home. It has no data yet, so an interruption founds nothing."""
        home = self._home
        if not home.has(layout.SETTINGS):
            ThisMachine(home).claim(self._place)
        self._rebuild(home)

    def _rebuild(self, home: Home) -> None:
        steps.rebuild(home, self._roster, self._key, self._place, time.time())


def new_voter(
    home: Home,
    place: Place | None,
    backups: Backups | None,
    key_file: Path | None,
) -> NewVoter | None:
    """Return None if the home is a voter's already. `place` is the one that the user has named."""
    if home.has(layout.SETTINGS):
        roster = contents.own_roster(home)
        own = contents.own_machine(home, roster).place
        if place and place.peer_url != own.peer_url:
            raise Refused(f"{home.path} is the home of {own.client_url}: leave out --address")
        if contents.own_secrets(home, roster):
            return None
        if key_file is None:
            raise Refused(
                f"{own.name} lacks the authorities' keys, which a voter needs: give the backup's "
                f"key with --key-file, or run `corum recover --from {own.name}` on a voter"
            )
        document = home.read(layout.ROSTER) or b""
        voter = NewVoter(home, document, key_file, replace(own, is_replica=False))
        with suppress(BackupError, OSError):  # the table shows that the backup is unreadable
            voter.take_if_newer(backups and backups.newest_value(os.fsencode(KEY)))
        return voter
    if not (place and backups and key_file):
        raise Refused(
            f"{home.path} is not a member's home. To set one up from the backup, give --address, "
            "--store and --key-file"
        )
    saved = backups.newest_value(os.fsencode(KEY))
    if saved is None:
        raise Refused(
            "this is not the backup of a cluster that `corum init` has set up: leave out --home "
            "and --address, and give the member's settings, as to etcd"
        )
    return NewVoter(home, saved, key_file, place)
