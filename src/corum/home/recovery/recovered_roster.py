"""The roster of a recovered cluster. What the user gives, an address or a store, replaces its own.

A home may have missed changes, even its own removal. So the newest authentic roster counts, of the
home, the backup, the running members and the new data. A rebuilt roster outranks them all, and is
therefore written once, when all have been read.
"""

from __future__ import annotations

import os
import shlex
import time
from collections.abc import Sequence
from contextlib import closing, suppress
from copy import deepcopy
from dataclasses import replace
from pathlib import Path
from typing import Final

from corum.backend.lmdb_backend import LmdbBackend
from corum.common.files import as_owner_of
from corum.common.textfiles import pasted
from corum.common.values import value
from corum.home.files import derived, layout
from corum.home.files.layout import Home, Refused, lines_of
from corum.home.founding import init_and_join
from corum.home.founding.machine import ThisMachine
from corum.home.founding.store_check import s3_variables
from corum.home.trust.certificates import fingerprint, serial_of
from corum.home.trust.keys import sealing_key
from corum.home.trust.roster import BACKUP, KEY, PORT, SIDES, Place, Roster, Secrets
from corum.mvcc.store import Store
from corum.pb import kv
from corum.repair.machine import Outside
from corum.repair.sources import Backups
from corum.stores.errors import StoreError
from corum.stores.frames import key_file_content

REBUILT_AHEAD: Final = 1_000
"""Generations to skip after a restore, because a surviving home may be ahead of the backup."""
_START_ANEW: Final = (
    "Recover on another machine, or move this home aside. Then give --address with the newest "
    "--store and its --key-file, or make a new cluster with `corum init --from COPY`"
)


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


class Change:
    """Makes this machine vote at the given place, and save to the given store.

    Methods raise Refused, StoreError, OSError.
    """

    def __init__(self, home: Home, given: Given) -> None:
        self._home, self._given, self._exists = home, given, home.has(layout.SETTINGS)
        self._first = derived.own_roster(home) if self._exists else self._saved_roster()
        """The roster that is trusted without proof."""
        self._roster = deepcopy(self._first)
        """The newest roster so far."""
        self._has_read_backup = not self._exists
        self._own = own = derived.own_machine(home, self._first) if self._exists else None
        self._place = place = self._place_of(own and own.place)
        stored = home.settings() if own else {}
        was = stored.get("ETCD_NAME"), stored.get("ETCD_INITIAL_ADVERTISE_PEER_URLS")
        self.moves = bool(given.address) and was != (place.name, place.peer_url)
        self.is_needed = self.moves or not (own and own.has_voted) or bool(self._other_store())
        """Whether the roster must be rebuilt. Otherwise the steward adopts the newest."""
        # Beside a witness, one machine suffices to remove the other while that is off.
        if self.is_needed or self._first.witness:
            self._consider_backup()
        self.store = self._other_store() if self.is_needed else ""
        """The given store if it is not the roster's, which may still be another cluster's."""

    # ---- what the user has given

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
            return _self_signed(saved)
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

    def _other_store(self) -> str:
        backups, old = self._given.backups, self._roster.store
        variables = (self._opened(self._roster) or self._first_secrets()).backup_variables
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

        store = backups.store if backups else witness.store
        key = (self._opened(self._roster) or self._first_secrets()).backup_key
        location = Location(store, key.encode(), witness.cluster, witness.member)
        return Journal(location, is_copy=bool(self.store))

    # ---- the choice of the roster

    def consider(self, document: bytes | None) -> None:
        """Take account of a roster, if it is authentic."""
        try:
            found = Roster.decode(document or b"", self._roster.authority_keys())
        except ValueError:
            return
        if found.cluster != self._roster.cluster:
            return
        older, newer = sorted((self._roster, found), key=lambda roster: roster.rank)
        self._roster = _with_removals(newer, older, time.time())
        votes_here = self._own and _has_voter(newer, self._place, self._own.keys)
        if self._roster != newer or not votes_here:
            self.is_needed = True

    def _consider_backup(self) -> None:
        """This may read a whole snapshot."""
        if self._given.backups and not self._has_read_backup:
            with suppress(StoreError, OSError):  # the table shows that the backup is unreadable
                self.consider(self._given.backups.newest_value(KEY.encode()))
                self._has_read_backup = True

    def _is_listed_in(self, roster: Roster) -> bool:
        return any(self._own and machine.keys == self._own.keys for machine in roster.machines)

    def _require_no_missed_rotation(self, document: bytes | None) -> None:
        """The steward replaces a roster that it cannot verify or outranks, and with it the CAs."""
        try:
            found = _self_signed(document or b"")
        except (ValueError, KeyError):
            return
        own = self._roster
        is_missed = found.rank > own.rank or has_skipped_rotation(self._home, found)
        if found.cluster == own.cluster and is_missed and found.trust != own.trust:
            known = "this home" if self._exists else "the backup"
            raise Refused(
                f"nothing was recovered: in that copy a CA has changed, and {known} "
                f"does not know the new one. {_START_ANEW}"
            )

    # ---- the secrets

    def _opened(self, roster: Roster) -> Secrets | None:
        """A new machine or a replica gets the authorities' keys with the backup's key."""
        secrets = backup_secrets(roster, self._given.key_file)
        if secrets is None and self._is_listed_in(roster):
            return derived.own_secrets(self._home, roster)
        return secrets

    def _first_secrets(self) -> Secrets:
        if secrets := self._opened(self._first):
            return secrets
        if self._given.key_file and (BACKUP in self._first.sealed or not self._exists):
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

    def _secrets_and_store(self) -> tuple[Secrets, str]:
        """Return the newest secrets that will do, and the given store if it replaces theirs."""
        if secrets := self._opened(self._roster):
            return secrets, self.store
        store = self.store if self._exists else self.store or self._first.store
        has_unknown_store = BACKUP in self._roster.sealed and not store
        if self._roster.trust == self._first.trust and not has_unknown_store:
            return self._first_secrets(), store
        remedy = _START_ANEW
        if self._exists and BACKUP in self._roster.sealed:
            remedy = f"Give --store {shlex.quote(self._roster.store)} and its key with --key-file"
        raise Refused(
            "nothing was recovered: the cluster's secrets have changed, and this machine has not "
            f"got the new ones. {remedy}"
        )

    # ---- the act

    def claim(self) -> None:
        """Make room for the new data. A repeated command still chooses the roster afresh."""
        if self.moves:
            with self._home.setting_up():
                init_and_join.require_same_cluster(self._home, self._first.cluster)
                ThisMachine(self._home).claim(self._place)
                if not self._home.has(layout.ROSTER):  # without one, its data counts as foreign
                    document = deepcopy(self._first).sign_next(self._first_secrets())
                    self._home.write(layout.ROSTER, document)

    def set_up(self, database: Path | None = None) -> None:
        """Write the home for the new data. That founds nothing, so an interruption does no harm."""
        home, document = self._home, database and _roster_in(database)
        self.consider(document)
        if self.is_needed:
            self._consider_backup()  # it may have later removals
        self._require_no_missed_rotation(document)
        if self.is_needed:  # the lock of the data directory keeps a second recovery out
            self.write_to(home)
        stored = home.settings()
        if stored.pop("ETCD_READ_REPLICA", None):
            home.write(layout.SETTINGS, lines_of(stored))

    def write_to(self, home: Home) -> None:
        roster, backups = deepcopy(self._roster), self._given.backups
        secrets, store = self._secrets_and_store()
        roster.store = store or roster.store
        if backups and self.store:
            secrets.backup_variables = s3_variables() if "://" in store else {}
            with suppress(StoreError, OSError):  # an earlier store has a key of its own
                if backups.key_file and backups.end():
                    secrets.backup_key = pasted(key_file_content(backups.key_file))
        rebuild(home, roster, secrets, self._place, time.time())


def rebuild(home: Home, roster: Roster, secrets: Secrets, place: Place, now_s: float) -> None:
    """Make the home a voter's, in place of the machines with its keys, name or address."""
    init_and_join.require_same_cluster(home, roster.cluster)
    keys, old = derived.make_keys(home), roster.at(place)
    if not _has_voter(roster, place, keys):
        same = [
            m for m in roster.machines if m is old or m.keys == keys or m.place.name == place.name
        ]
        if any(machine.place.name in roster.tiebreakers for machine in same):
            roster.tiebreakers.append(place.name)
        roster.dismiss([*roster.invited, *same])
        roster.machines.insert(0, init_and_join.new_machine(place, keys, has_voted=True))
    base = b"%d %b\n" % (roster.generation, _authorities(roster))
    home.write(layout.REBUILT_FROM, (home.read(layout.REBUILT_FROM) or b"format 1\n") + base)
    roster.generation += REBUILT_AHEAD
    init_and_join.complete(home, roster.sign_next(secrets), now_s)


def backup_secrets(roster: Roster, key_file: Path | None) -> Secrets | None:
    return key_file and roster.secrets(BACKUP, sealing_key(pasted(key_file_content(key_file))))


def _authorities(roster: Roster) -> bytes:
    chains = (chain for side in SIDES for chain in roster.trust[side].trusted)
    return " ".join(sorted(map(fingerprint, chains))).encode()


def has_skipped_rotation(home: Home, found: Roster) -> bool:
    """Whether an earlier recovery has jumped over this roster, from one with other CAs."""
    for line in (home.read(layout.REBUILT_FROM) or b"").splitlines():
        base, _, authorities = line.partition(b" ")
        is_skipped = base.isdigit() and 0 < found.generation - int(base) <= REBUILT_AHEAD
        if is_skipped and authorities != _authorities(found):
            return True
    return False


def _has_voter(roster: Roster, place: Place, keys: dict[str, str]) -> bool:
    return any(one.has_voted and (one.place, one.keys) == (place, keys) for one in roster.machines)


def _with_removals(newer: Roster, older: Roster, now_s: float) -> Roster:
    """Add what only `older` has ended. An earlier recovery may have outranked it unseen."""
    roster, serials = deepcopy(newer), {issued.serial for issued in older.revoked}
    for name, program in older.programs.items():
        known = roster.programs.setdefault(name, program)
        # With --common-name, a removed program returns without a further life.
        is_removed = not program.user and any(one.serial in serials for one in known.issued)
        if is_removed or program.lives > known.lives:
            roster.end(known)
            roster.programs[name] = program
    roster.dismiss(machine for machine in roster.machines if serial_of(machine.user) in serials)
    serials -= {issued.serial for issued in roster.revoked}
    trusted = {fingerprint(chain) for chain in roster.trust["clients"].trusted}
    for issued in older.revoked:
        if issued.serial in serials and issued.authority in trusted and now_s < issued.expires_s:
            roster.revoked.append(issued)
    return roster


def _self_signed(document: bytes) -> Roster:
    """Read a roster that is intact, whoever has made it. Raises ValueError, KeyError."""
    return Roster.decode(document, Roster.decode(document).authority_keys())


def _roster_in(database: Path) -> bytes | None:
    """Return the roster in a database, unverified."""
    with as_owner_of(database), closing(LmdbBackend(database)) as backend:
        row = Store(backend).get(KEY.encode())
        return kv.KeyValue.FromString(row).value if row else None
