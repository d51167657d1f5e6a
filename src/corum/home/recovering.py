"""`corum recover` on a home. What the user gives, an address or a store, replaces the roster's."""

from __future__ import annotations

import os
import shlex
import time
from collections.abc import Callable, Generator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from copy import deepcopy
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from corum import Client, config
from corum.apps.backup.errors import BackupError
from corum.apps.backup.frames import key_file_content
from corum.backend.lmdb_backend import LmdbBackend
from corum.client.errors import ClientError
from corum.client.sockets import connect_error
from corum.common.textfiles import pasted
from corum.common.values import value
from corum.home import contents, layout, setting_up, steps
from corum.home.certificates import serial_of
from corum.home.keys import sealing_key
from corum.home.layout import Home, Refused, folder_for_keys, lines_of
from corum.home.machine import ThisMachine
from corum.home.manager import as_root, verified
from corum.home.roster import BACKUP, INVITED_USER, KEY, MACHINE_USER, PORT, Place, Roster, Secrets
from corum.home.service import Service
from corum.home.stores import s3_variables
from corum.membership.copies import Copy
from corum.mvcc.store import Store
from corum.pb import kv
from corum.repair import sources
from corum.repair.machine import Machine, Outside
from corum.repair.network import STATUS_S, Network
from corum.repair.recovery import Operator, recover
from corum.repair.sources import Backups, Content, Source
from corum.repair.users import users_in

ROOT_LOGIN_S: Final = 86_400
"""A survivor without a quorum cannot learn the user of a new machine, but it knows root."""
REBUILT_AHEAD: Final = 1_000
"""Generations to skip after a restore, because a surviving home may be ahead of the backup."""
_ROSTER_USERS: Final = (INVITED_USER, MACHINE_USER)
"""The steward makes these users match the roster, whatever the recovered data says."""


@value
class Given:
    """The options of the command."""

    wanted: str = ""
    backups: Backups | None = None
    key_file: Path | None = None
    address: str | None = None
    name: str | None = None
    port: int | None = None
    endpoints: Sequence[str] = ()


def recover_home(home: Home, given: Given, operator: Operator) -> Copy | None:
    """Like `recovery.recover`. Raises Blocked, Refused, BackupError, ConfigError, OSError."""
    with operator.watching():
        change = Change(home, given)
    with ExitStack() as stack:
        named = stack.enter_context(sources.named(given.wanted, given.key_file))
        files = [replace(one, fetch=partial(_fetch_own, home, one)) for one in named]

        journal = change.journal()

        def machine_at(asking: Home) -> Machine:
            flags = _settings(asking, home)
            login = stack.enter_context(as_root(asking, ROOT_LOGIN_S))
            network = Network(flags, login, given.endpoints)
            machine = Machine(
                flags,
                network,
                given.backups,
                files,
                hidden_users=_ROSTER_USERS,
                outside=journal,
                adapt_to=change.adapt_to,
            )
            return stack.enter_context(closing(machine))

        def set_up() -> Machine:
            with home.setting_up():
                change.set_up()
            (machine := machine_at(home)).survey()
            return machine

        if not change.is_needed:
            return recover(machine_at(home), operator, given.wanted)
        if change.store:
            operator.say(f"The recovered cluster will save its backup to {change.store}.")
        asking = stack.enter_context(change.for_survey())
        return recover(machine_at(asking), operator, given.wanted, set_up)


def start_service(home: Home, report: Callable[[str], None]) -> bool:
    """Wait until the recovered member serves. Return False if the home has no service."""
    home.remove(layout.HARDWARE)  # even a clone is the original from now on
    Service(home).start()
    return setting_up.finish(home, report)


def _settings(asking: Home, home: Home) -> config.Config:
    """Return the settings of `asking` with the data of `home`. Renew expired certificates, too."""
    roster = contents.own_roster(asking)
    settings = contents.start_settings(asking, roster)
    contents.install(asking, roster, time.time())
    stored = home.settings() if home.has(layout.SETTINGS) else {}
    is_voter = asking is home and not contents.own_machine(home, roster).place.is_replica
    if is_voter and stored.pop("ETCD_READ_REPLICA", None):
        home.write(layout.SETTINGS, lines_of(stored))
    folders = {name: stored[name] for name in stored.keys() & {"ETCD_DATA_DIR", "ETCD_WAL_DIR"}}
    return config.parse([], settings | folders)


def _fetch_own(home: Home, source: Source, scratch: Path) -> Content:
    """Refuse another cluster's data, whose users would give this home's logins other rights."""
    content, roster = source.fetch(scratch), contents.own_roster(home)
    known = {one.serial for one in roster.revoked} | {serial_of(m.user) for m in roster.machines}
    if known.isdisjoint(map(serial_of, users_in(content.database))):
        raise ValueError(
            "it has no user of this home's machines. To make a new home from it, run "
            f"`corum init --from {source.copy.name}`"
        )
    return content


def _roster_in(database: Path) -> bytes | None:
    """Return the roster in a database, unverified."""
    with closing(LmdbBackend(database)) as backend:
        row = Store(backend).get(KEY.encode())
        return kv.KeyValue.FromString(row).value if row else None


def _survivors_rosters(home: Home) -> list[bytes]:
    """Return the rosters in the data of the members that run, unverified."""
    found: list[bytes] = []
    with as_root(home, ROOT_LOGIN_S) as login:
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
    secrets = _backup_secrets(roster, key_file)
    return {"CORUM_BACKUP_STORE": roster.store, **secrets.backup_variables} if secrets else {}


def _backup_secrets(roster: Roster, key_file: Path | None) -> Secrets | None:
    return key_file and roster.secrets(BACKUP, sealing_key(pasted(key_file_content(key_file))))


class Change:
    """The roster in which this machine votes at the given place, and saves to the given store.

    Methods raise Refused, BackupError, OSError.
    """

    def __init__(self, home: Home, given: Given) -> None:
        self._home, self._given, self._exists = home, given, home.has(layout.SETTINGS)
        self._roster = roster = contents.own_roster(home) if self._exists else self._saved_roster()
        self._document_before = home.read(layout.ROSTER) if self._exists else None
        own = contents.own_machine(home, roster) if self._exists else None
        self._place = place = self._place_of(own and own.place)
        stored = home.settings() if own else {}
        was = stored.get("ETCD_NAME"), stored.get("ETCD_INITIAL_ADVERTISE_PEER_URLS")
        self._moves = bool(given.address) and was != (place.name, place.peer_url)
        self.is_needed = bool(self.store or self._moves or not (own and own.has_voted))
        # Beside a witness, one machine suffices to remove the other while that is off.
        if (self.is_needed or roster.witness) and own and given.backups:
            with suppress(BackupError, OSError):  # the table shows that the backup is unreadable
                self._take_if_newer(given.backups.newest_value(KEY.encode()))
            if all(machine.keys != own.keys for machine in self._roster.machines):
                self.is_needed = True
            elif not self.is_needed:
                self._roster = roster

    def _saved_roster(self) -> Roster:
        given = self._given
        if not (given.address and given.backups and given.key_file):
            raise Refused(
                f"{self._home.path} is not a member's home. To set one up from the backup, give "
                "--address, --store and --key-file. From a file, run `corum init --from FILE`"
            )
        if (saved := given.backups.newest_value(KEY.encode())) is None:
            raise Refused(
                "this is not the backup of a cluster that `corum init` has set up: leave out "
                "--home and --address, and give the member's settings, as to etcd"
            )
        try:
            return Roster.decode(saved, Roster.decode(saved).authority_keys())
        except (ValueError, KeyError) as error:
            raise Refused(f"the backup cannot be used to set up a home: {error}") from None

    def _place_of(self, own: Place | None) -> Place:
        """Without --name, it keeps its name, or takes that of the machine that had its address."""
        given = self._given
        if own and not given.address:
            return replace(own, is_replica=False)
        port = given.port if given.port is not None else own.port if own else PORT
        place = Place.checked(given.name or (own and own.name), given.address or "", port)
        old = None if given.name or own else self._roster.at(place)
        return replace(place, name=old.place.name) if old else place

    def _secrets(self) -> Secrets:
        """A new machine or a replica gets the authorities' keys with the backup's key."""
        key_file = self._given.key_file
        secrets = _backup_secrets(self._roster, key_file)
        if secrets := secrets or (self._exists and contents.own_secrets(self._home, self._roster)):
            return secrets
        if key_file and (BACKUP in self._roster.sealed or not self._exists):
            raise Refused("the authorities in this backup are encrypted with another key")
        raise Refused(self._ways_without_keys())

    def _ways_without_keys(self) -> str:
        """Tell a replica how to go on. It has all data, but cannot sign certificates."""
        place, path = self._place, self._home.path.absolute()
        ways = f"run `corum recover --from {place.name}` on a voter. If no voter is left"
        if BACKUP in self._roster.sealed:
            ways = f"give the backup's key with --key-file, or {ways}, nor that key"
        old = path.with_name(f"{path.name}.old")
        data = path / self._home.settings().get("ETCD_DATA_DIR", layout.DATA)
        if data.is_relative_to(path):
            data = old / data.relative_to(path)
        init = ["corum", "init", "--home", str(path), "--name", place.name]
        init += ["--address", place.host, "--port", str(place.port), "--from", str(data)]
        here, aside = shlex.quote(str(path)), shlex.quote(str(old))
        return (
            f"{place.name} lacks the authorities' keys, which a voter needs: {ways}, make a new "
            "cluster from this data. It keeps keys and users, but every program needs a new "
            "certificate. Stop this member (systemctl stop corum), and run:\n"
            f"  mkdir -m 700 {aside} && mv {here}/* {aside}\n"
            f"  {shlex.join(init)}"
        )

    @property
    def store(self) -> str:
        """The given store if it is not the roster's, which may still be another cluster's."""
        backups, old = self._given.backups, self._roster.store
        variables = self._secrets().backup_variables
        if not (backups and old):
            return ""
        if "://" not in backups.store:
            is_same = os.path.realpath(backups.store) == os.path.realpath(old)
            return "" if is_same else os.path.abspath(backups.store)
        differences = variables.items() ^ s3_variables().items()
        is_elsewhere = any(name.startswith("AWS_ENDPOINT") for name, _ in differences)
        return backups.store if backups.store != old or is_elsewhere else ""

    def journal(self) -> Outside | None:
        """Return the witness's journal in the given store, which may be a copy of the roster's."""
        witness, backups = self._roster.witness, self._given.backups
        if witness is None:
            return None
        from corum.repair.witnessed import Journal
        from corum.witness.settings import Location

        store, key = backups.store if backups else witness.store, self._secrets().backup_key
        location = Location(store, key.encode(), witness.cluster, witness.member)
        return Journal(location, is_copy=bool(self.store))

    def _take_if_newer(self, document: bytes | None) -> None:
        """The rebuilt roster outranks all others, so an outdated one would undo removals."""
        self._roster = verified(document, self._roster) or self._roster

    @contextmanager
    def for_survey(self) -> Generator[Home]:
        """Yield a home whose certificates the survivors accept, without changing the real one."""
        with folder_for_keys() as folder:
            trial = Home(folder)
            self._rebuild(trial)
            for document in _survivors_rosters(trial):
                self._take_if_newer(document)
            self._rebuild(trial)
            yield trial if self._moves else self._home

    def set_up(self) -> None:
        """Write the real home. That founds nothing, so an interruption does no harm."""
        if self._moves:
            ThisMachine(self._home).claim(self._place)
        self._rebuild(self._home)

    def adapt_to(self, database: Path) -> None:
        """Build on the roster in the new data, if it is newer and the steward cannot adopt it.

        If it lacks this machine, it would lock the only voter out. If `set_up` has outranked it,
        its removals of machines and programs would be undone.
        """
        document = _roster_in(database)
        roster = verified(document, self._roster)
        if roster and self._is_listed_in(roster) and not self.is_needed:
            return
        with self._home.setting_up():
            try:
                if roster is None:
                    self._require_no_missed_rotation(document)
                elif roster.rank > self._roster.rank:
                    self._build_on(roster)
            except Refused:
                if self._document_before is None:  # a new home has only the given backup's secrets
                    return
                # Undo `set_up`, or the next attempt would take the data's roster for outdated.
                steps.complete(self._home, self._document_before, time.time())
                raise

    def _require_no_missed_rotation(self, document: bytes | None) -> None:
        """The steward would replace a roster that it cannot verify, and bring the old CA back."""
        try:
            found = Roster.decode(document or b"")
        except ValueError:
            return
        is_newer = found.cluster == self._roster.cluster and found.rank > self._roster.rank
        if is_newer and not self._is_listed_in(found):
            raise Refused(
                "nothing was recovered: this machine was removed, and the members' CA has changed "
                "since. Recover on another machine, or move this home aside and give --address, "
                "--store and --key-file. Without a backup, run `corum init --from COPY`"
            )

    def _build_on(self, roster: Roster) -> None:
        if backups := self._given.backups:  # it may have later removals
            with suppress(BackupError, OSError):
                roster = verified(backups.newest_value(KEY.encode()), roster) or roster
        known = contents.own_roster(self._home)
        secrets = self._secrets_of(roster, known)
        if self.store and (chosen := contents.own_secrets(self._home, known)):
            roster.store = known.store
            secrets = replace(chosen, authorities=secrets.authorities)
        rebuild(self._home, roster, secrets, self._place, time.time())

    def _is_listed_in(self, roster: Roster) -> bool:
        own = contents.own_machine(self._home, contents.own_roster(self._home))
        return any(machine.keys == own.keys for machine in roster.machines)

    def _secrets_of(self, newer: Roster, known: Roster) -> Secrets:
        """Return the secrets of a roster that this home has missed."""
        if self._is_listed_in(newer) and (secrets := contents.own_secrets(self._home, newer)):
            return secrets
        if BACKUP in newer.sealed:
            secrets = _backup_secrets(newer, self._given.key_file)
            remedy = "Give the backup's newest key with --key-file"
        else:
            is_same = newer.trust == known.trust
            secrets = contents.own_secrets(self._home, known) if is_same else None
            remedy = "Recover on another machine, or make a new home with `corum init --from COPY`"
        if secrets is None:
            raise Refused(
                "nothing was recovered: in that copy this machine is no voter, and the cluster's "
                f"secrets have changed. {remedy}"
            )
        return secrets

    def _rebuild(self, home: Home) -> None:
        roster, secrets, backups = deepcopy(self._roster), self._secrets(), self._given.backups
        if backups and (store := self.store):
            roster.store, secrets.backup_variables = store, s3_variables() if "://" in store else {}
            with suppress(BackupError, OSError):  # an earlier store has a key of its own
                if backups.key_file and backups.end():
                    secrets.backup_key = pasted(key_file_content(backups.key_file))
        rebuild(home, roster, secrets, self._place, time.time())


def rebuild(home: Home, roster: Roster, secrets: Secrets, place: Place, now_s: float) -> None:
    """Make the home a voter's, in place of the machines with its keys, name or address."""
    steps.require_same_cluster(home, roster.cluster)
    keys, old = contents.make_keys(home), roster.at(place)
    if not (old and old.has_voted and (old.place, old.keys) == (place, keys)):
        same = [
            m for m in roster.machines if m is old or m.keys == keys or m.place.name == place.name
        ]
        if any(machine.place.name in roster.tiebreakers for machine in same):
            roster.tiebreakers.append(place.name)
        roster.dismiss([*roster.invited, *same])
        roster.machines.insert(0, steps.new_machine(place, keys, has_voted=True))
    roster.generation += REBUILT_AHEAD
    steps.complete(home, roster.sign_next(secrets), now_s)
