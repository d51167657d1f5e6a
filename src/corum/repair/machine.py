"""The files and sockets of the machine that `corum recover` runs on."""

from __future__ import annotations

import fcntl
import os
import shutil
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from corum.apps.backup.errors import BackupError
from corum.apps.backup.restore import V2_KEYS
from corum.client.errors import ClientError
from corum.client.options import Options
from corum.common import progress
from corum.common.files import as_owner_of, give_to_owner, make_directories
from corum.common.values import MemberId
from corum.config import Config
from corum.daemon import tls
from corum.daemon.settings import settings_of
from corum.daemon.standing import Standing
from corum.datadir import markers
from corum.datadir.restore import Refused as BadSnapshot
from corum.datadir.restore import check_snapshot
from corum.membership.lineage import Successor
from corum.membership.members import Member
from corum.repair import building, stored
from corum.repair.asking import Asking
from corum.repair.backups import Backups
from corum.repair.choice import Plan
from corum.repair.local_data import LocalData
from corum.repair.salvage import salvage
from corum.repair.staging import Staging
from corum.repair.survey import Refused, Survey, is_unrelated, silent_among
from corum.telemetry.logger import no_log
from corum.v2store.store import Store as V2Store
from corum.wal import DataDir, DataDirLocked
from corum.wal.replay import ids_in

POLL_S: Final = 0.1
RESTART_S: Final = 30.0
"""How long a stopped member gets to come back as `corum member run` and take the new data."""
ROUNDS_MAX: Final = 3
"""A member's answer may name further members, which are asked in another round."""


class Machine:
    """An `act.Site`. Methods raise Refused, OSError, and those of `Backups`. Call `close`."""

    def __init__(
        self,
        config: Config,
        connection: Options,
        given: Sequence[str],
        backups: Backups | None,
    ) -> None:
        """`given` are the client endpoints that the user has named. Raises TlsError."""
        client_tls, peer_tls = tls.prepare(config, config.data_dir, no_log)
        settings = replace(settings_of(config), client_tls=client_tls, peer_tls=peer_tls)
        self.data = DataDir(Path(config.data_dir), Path(config.wal_dir) if config.wal_dir else None)
        self.notes: list[str] = []
        """Warnings about the new data, for the operator."""
        self._config = config
        self._asking = Asking(settings, connection, given)
        self._backups = backups
        self._staging = Staging(self.data)
        self._own_url = config.initial_advertise_peer_urls[0]
        self._last = Survey(Standing(config.name, "stopped"), {})
        self._held = ExitStack()
        self._may_clear = self._has_lock = False

    def close(self) -> None:
        """Release the locks, and delete new data that is not committed."""
        with self._held, suppress(OSError):
            if self._may_clear:
                self._staging.clear()

    # ---- the survey

    def survey(self) -> Survey:
        files = stored.read(self.data, self._config.name).standing
        if locks := list(self.data.snap.glob("*-lock")):  # reading a database creates one
            give_to_owner(self.data.path, *locks)
        files = replace(files, successor=markers.successor(self.data))
        try:
            backups, store_error = self._backups.standings() if self._backups else (), ""
        except (BackupError, OSError) as error:
            backups, store_error = (), str(error)
        answers, listed, unrelated = self._ask_all(files, backups)
        led = [url for url, one in answers.items() if one.has_leader or one.state == "foreign"]
        live = self._asking.with_quorum(led) if led else ""
        if led and not live:
            answers, listed, unrelated = self._ask_all(files, backups)
        ignored = {one.cluster for one in unrelated}
        live = answers[live].name if live else self._asking.led_endpoint(ignored)
        known = [one for one in listed if answers.keys().isdisjoint(one.peer_urls)]
        local = answers.pop(self._own_url, files)
        if local is not files and not live:
            self._check_own(local)
        by_name = {(one.name, one.member): url for url, one in answers.items()}
        by_name.pop((local.name, local.member), None)  # a member may have several URLs
        others = {url: answers[url] for url in by_name.values()}
        known = [one for one in known if self._own_url not in one.peer_urls]
        silent = silent_among(known, [local, *others.values()])
        self._last = Survey(local, others, silent, backups, live, store_error, unrelated)
        return self._last

    def _ask_all(
        self, files: Standing, backups: Sequence[Standing]
    ) -> tuple[dict[str, Standing], list[Member], tuple[Standing, ...]]:
        """Return the answers by URL, the expected members, and those of unrelated clusters."""
        flagged = [Member(MemberId(0), [*urls], name=n) for n, urls in self._config.members.items()]
        if "initial-cluster" not in self._config.given:
            flagged = []
        answers: dict[str, Standing] = {}
        asked: set[str] = set()
        listed: list[Member] = []
        unrelated: list[Standing] = []
        for _ in range(ROUNDS_MAX):
            copies = (files, *answers.values())
            listed = [member for one in copies for member in one.members]
            listed += [m for one in copies if one.successor for m in one.successor.members]
            urls = {self._own_url, *(u for one in (*listed, *flagged) for u in one.peer_urls)}
            if urls <= asked:
                break
            for url, one in self._asking.copies(sorted(urls - asked)).items():
                is_foreign = is_unrelated(one, (files, *backups), self._own_url)
                if is_foreign and self._asking.with_quorum([url]):
                    unrelated.append(one)
                else:
                    answers[url] = one
            asked |= urls
        # The data of a lone member may be a package's default, or lack members that never joined.
        return answers, listed if len(listed) > 1 else [*listed, *flagged], tuple(unrelated)

    def _check_own(self, local: Standing) -> None:
        if local.state == "foreign":
            raise Refused(f"stop the member at {self._own_url} first, which is this machine's")
        if (local.member, local.cluster) != ids_in(self.data.wal):
            raise Refused(
                f"the member at {self._own_url} does not use {self.data.path}: give this command "
                "the same settings as that member"
            )

    # ---- the act

    def is_committed(self) -> bool:
        """Whether an earlier run was interrupted after its commit, so only `install` is left."""
        return self._staging.is_ready()

    def build(self, source: Standing, plan: Plan) -> tuple[Successor, int]:
        """Prepare the new data. Return its cluster, and the revision that the source has."""
        staging = self._staging
        self._begin()
        staging.clear()
        make_directories(staging.folder)
        scratch = DataDir(staging.folder / "scratch")
        make_directories(scratch.path)
        try:
            database, v2 = self._fetch(source, scratch)
            progress.report("Writing the new data", 0, 0)
            built = building.write(staging.new, self._config, database, v2, plan)
        except stored.UNREADABLE as error:
            text = f"the data of {source.name} cannot be used: {error}"
            raise Refused(f"{text}. Nothing was changed; choose another copy with --from") from None
        shutil.rmtree(scratch.path)
        give_to_owner(self.data.path, staging.folder, staging.new.wal, self.data.path / V2_KEYS)
        return built

    def _begin(self) -> None:
        """Keep out a second recovery, and the member unless it runs already."""
        if self._may_clear:
            return
        with as_owner_of(self.data.path):
            self.data.create()
        fd = os.open(self.data.path, os.O_RDONLY | os.O_CLOEXEC)
        self._held.callback(os.close, fd)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Refused(f"another `corum recover` is working on {self.data.path}") from None
        if self._last.local.state == "stopped" and not self._try_lock():
            raise Refused(
                f"a process uses {self.data.path}, but does not answer at {self._own_url}: "
                "stop this machine's member, and run this again"
            )
        if self.is_committed():
            raise Refused("another `corum recover` has just recovered this machine")
        self._may_clear = True

    def _try_lock(self) -> bool:
        if not self._has_lock:
            with suppress(DataDirLocked, FileNotFoundError):  # its holder may be renaming it
                self.data.lock()
                self._held.callback(self.data.unlock)
                self._has_lock = True
        return self._has_lock

    def _fetch(self, source: Standing, scratch: DataDir) -> tuple[Path, V2Store | None]:
        """Return a database with all of the source's writes, and its v2 store if there is one."""
        snapshot = scratch.path / "snapshot.db"
        if source.state == "backup":
            assert self._backups is not None
            v2_keys = self.data.path / V2_KEYS
            self.notes = self._backups.fetch(source.name, snapshot, v2_keys)
            return snapshot, None
        progress.report(f"Reading the data of {source.name}", 0, 0)
        if source == self._last.local:
            found = stored.read(self.data, source.name)
            if found.is_damaged:
                return self._salvage(snapshot), building.v2_store(found)
            return building.apply_log(found, scratch, self._config), building.v2_store(found)
        try:
            self._asking.download(source, snapshot)
            check_snapshot(snapshot)
        except (ClientError, BadSnapshot, ValueError) as error:
            raise Refused(
                f"{source.name} has not sent its data ({error}). Nothing was changed: log in as "
                "root with --cert and --key, or run `corum recover` on that machine"
            ) from None
        return snapshot, None

    def _salvage(self, snapshot: Path) -> Path:
        saved = salvage(self.data, snapshot, allows_stale=True)
        self.notes = saved.warnings
        if saved.lost_keys or saved.unnamed:
            self.notes.append(
                f"{len(saved.lost_keys)} keys{' or more' * bool(saved.unnamed)} were damaged. "
                "`etcdutl salvage` lists them, given a data directory with the old files"
            )
        return snapshot

    def stop(self, member: Standing, successor: Successor) -> bool:
        """Stop a running member for good. Return False if it refuses or does not answer."""
        if member is not self._last.local:
            url = next(url for url, one in self._last.others.items() if one is member)
            return self._asking.stop(url, member, successor)
        # The member writes this file as its last act.
        return self._asking.stop(self._own_url, member, successor) and _wait(
            lambda: markers.successor(self.data) == successor
        )

    def commit(self, successor: Successor) -> None:
        self._may_clear = False
        with as_owner_of(self.data.path):
            self._staging.commit(successor)

    def install(self) -> None:
        """Put the committed data in place, or wait while `corum member run` does."""
        local, staging = self._last.local, self._staging
        if local.returns:
            _wait(lambda: not staging.is_ready())
        if staging.is_ready():
            with as_owner_of(self.data.path):
                self.data.create()  # an interruption may have left no folder to lock
        if not _wait(lambda: not staging.is_ready() or self._try_lock()):
            raise Refused(
                f"the new data is ready, but a process uses {self.data.path}: stop this machine's "
                "member, and run this again"
            )
        if staging.is_ready():
            with as_owner_of(self.data.path):
                staging.install(LocalData(self.data, no_log))


def _wait(is_done: Callable[[], bool]) -> bool:
    end_s = time.monotonic() + RESTART_S
    while not (result := is_done()) and time.monotonic() < end_s:
        time.sleep(POLL_S)
    return result
