"""The files and sockets of the machine that a recovery runs on."""

from __future__ import annotations

import fcntl
import secrets
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from corum.apps.backup.errors import BackupError
from corum.apps.backup.restore import V2_KEYS
from corum.common import progress
from corum.common.files import as_owner_of, give_to_owner, locked
from corum.common.retry import Blocked, retry
from corum.common.values import MemberId
from corum.config import Config
from corum.daemon.settings import data_dir_of, node_config_of
from corum.membership.bootstrap import FirstList, static
from corum.membership.copies import Copy
from corum.membership.lineage import Successor
from corum.membership.members import Member
from corum.repair.admin import POLL_S
from corum.repair.choice import Plan
from corum.repair.local_data import LocalData
from corum.repair.network import Network
from corum.repair.rebuild import Built, rebuild
from corum.repair.sources import Backups, Source, read_directory, read_member, reading
from corum.repair.survey import Survey, is_unrelated, silent_among
from corum.repair.users import changes, users_in
from corum.telemetry.logger import no_log
from corum.wal import DataDirLocked
from corum.wal.replay import ids_in

RESTART_S: Final = 30
"""How long a stopped member gets to come back as `corum member run` and take the new data."""
ROUNDS_MAX: Final = 3
"""A member's answer may name further members, which are asked in another round."""


class Machine:
    """Methods raise Blocked, BackupError, OSError. Call `close`."""

    def __init__(
        self,
        config: Config,
        network: Network,
        backups: Backups | None,
        given: Sequence[Source] = (),
        first: FirstList | None = None,
        hidden_users: tuple[str, ...] = (),
    ) -> None:
        """`backups` is read again for each survey, and `given` is not.

        `corum member run`, which holds the directory's lock, gives the new cluster as `first`.
        Users with a prefix in `hidden_users` belong to no program, and are not compared.
        """
        self.data = data_dir_of(config)
        self._config, self._network, self._first = config, network, first
        self._backups, self._given, self._saved = backups, given, list[Source]()
        self._local = LocalData(self.data, no_log)
        self._own_url = config.initial_advertise_peer_urls[0]
        self._last = Survey(Copy(config.name, "stopped"), {})
        self._hidden_users = hidden_users
        self._held = ExitStack()
        self._may_clear, self._has_lock = False, first is not None

    def close(self) -> None:
        """Release the locks, and delete new data that is not committed."""
        with self._held, suppress(OSError):
            if self._may_clear:
                self._local.clear_staged()

    def now_ns(self) -> int:
        return time.time_ns()

    def wait(self, step: str, is_done: Callable[[], bool], timeout_s: int = RESTART_S) -> bool:
        """Return whether the condition comes true in time."""
        start_s = time.monotonic()

        def attempt() -> None:
            if not is_done():
                progress.report(step, int(time.monotonic() - start_s), timeout_s)
                raise Blocked

        with suppress(Blocked):
            retry(attempt, timeout_s, pause_s=POLL_S)
        return is_done()

    def store_end_ns(self) -> int:
        return self._backups.end().time_ns if self._backups else 0

    # ---- the survey

    def survey(self) -> Survey:
        files = replace(self._local.copy(self._config.name), successor=self._local.successor())
        try:
            self._saved, store_error = self._backups.sources() if self._backups else [], ""
        except (BackupError, OSError) as error:
            self._saved, store_error = [], str(error)
        backups = tuple(source.copy for source in self._saved)
        answers, listed, unrelated = self._ask_all(files, backups)
        led = [url for url, one in answers.items() if one.has_leader or one.state == "foreign"]
        live = self._network.with_quorum(led)
        if led and not live:
            answers, listed, unrelated = self._ask_all(files, backups)
        ignored = {one.cluster for one in unrelated}
        live = answers[live].name if live else self._network.led_endpoint(ignored)
        known = [one for one in listed if answers.keys().isdisjoint(one.peer_urls)]
        local = answers.pop(self._own_url, files)
        if local is not files and not live:
            self._check_own(local)
        by_name = {(one.name, one.member): url for url, one in answers.items()}
        if local is not files:
            by_name.pop((local.name, local.member), None)  # a member may have several URLs
        others = {url: answers[url] for url in by_name.values()}
        known = [one for one in known if self._own_url not in one.peer_urls]
        silent = silent_among(known, [local, *others.values()])
        given = tuple(source.copy for source in self._given)
        seen = Survey(local, others, silent, backups, live, store_error, unrelated, given)
        old = any(m.id == local.member and self._own_url not in m.peer_urls for m in local.members)
        is_named = "initial-advertise-peer-urls" in self._config.given
        self._last = replace(seen, has_moved=old and is_named)
        return self._last

    def _ask_all(
        self, files: Copy, backups: Sequence[Copy]
    ) -> tuple[dict[str, Copy], list[Member], tuple[Copy, ...]]:
        """Return the answers by URL, the expected members, and those of unrelated clusters."""
        flagged = [Member(MemberId(0), [*urls], name=n) for n, urls in self._config.members.items()]
        if "initial-cluster" not in self._config.given:
            flagged = []
        answers: dict[str, Copy] = {}
        asked = {self._own_url} if self._first else set[str]()
        listed: list[Member] = []
        unrelated: list[Copy] = []
        for _ in range(ROUNDS_MAX):
            copies = (files, *answers.values())
            listed = [member for one in copies for member in one.members]
            listed += [m for one in copies if one.successor for m in one.successor.members]
            urls = {self._own_url, *(u for one in (*listed, *flagged) for u in one.peer_urls)}
            if urls <= asked:
                break
            for url, one in self._network.copies(sorted(urls - asked)).items():
                is_foreign = is_unrelated(one, (files, *backups), self._own_url)
                if is_foreign and self._network.with_quorum([url]):
                    unrelated.append(one)
                else:
                    answers[url] = one
            asked |= urls
        # The data of a lone member may be a package's default, or lack members that never joined.
        return answers, listed if len(listed) > 1 else [*listed, *flagged], tuple(unrelated)

    def _check_own(self, local: Copy) -> None:
        if local.state == "foreign":
            raise Blocked(f"stop the member at {self._own_url} first, which is this machine's")
        if (local.member, local.cluster) != ids_in(self.data.wal):
            raise Blocked(
                f"the member at {self._own_url} does not use {self.data.path}: give this command "
                "the same settings as that member"
            )

    # ---- the act

    def is_staged(self) -> bool:
        """Whether an earlier run was interrupted after its commit, so only `install` is left."""
        return self._local.is_staged()

    def build(self, source: Copy, plan: Plan) -> Built:
        """Prepare the new data beside the old."""
        self._begin()
        self._local.clear_staged()
        name, urls = self._config.name, self._config.initial_advertise_peer_urls
        first = self._first or static({name: urls}, secrets.token_hex(16), name, urls)
        new, folder = self._local.staged, self.data.path
        built = rebuild(self._source(source), new, first, plan, folder)
        give_to_owner(folder, new.path, new.wal, folder / V2_KEYS)
        return built

    def _source(self, copy: Copy) -> Source:
        for source in (*self._given, *self._saved):
            if (source.copy.name, source.copy.state) == (copy.name, copy.state):
                return source
        if copy.state == "backup":
            raise Blocked(f"the backup can no longer be read: {self._last.store_error}")
        if (copy.name, copy.member) == (self._last.local.name, self._last.local.member):
            return Source(copy, partial(read_directory, self.data, node_config_of(self._config)))
        return Source(copy, partial(read_member, copy, self._network))

    def changed_users(self, source: Copy) -> list[str]:
        """Compare the source's users with those of the newest copy."""
        seen = self._last
        sound = [one for one in (source, seen.local, *seen.backups, *seen.given) if not one.fault]
        newest = max(sound, key=lambda one: (one.reach, one.index), default=source)
        if newest is source:
            return []
        try:
            return list(changes(self._users_of(newest), self._users_of(source)))
        except (Blocked, OSError) as error:
            return [f"users and permissions may change, but were not compared: {error}"]

    def _users_of(self, copy: Copy) -> dict[str, set[str]]:
        folder = self.data.path if self.data.path.is_dir() else None
        with reading(copy.name), TemporaryDirectory(prefix="scratch-", dir=folder) as scratch:
            users = users_in(self._source(copy).fetch(Path(scratch, "database")).database)
        return {name: users[name] for name in users if not name.startswith(self._hidden_users)}

    def _begin(self) -> None:
        """Keep out a second recovery, and the member unless it runs already."""
        if self._may_clear:
            return
        with as_owner_of(self.data.path):
            self.data.create()
        try:
            self._held.enter_context(locked(self.data.path, fcntl.LOCK_NB))
        except BlockingIOError:
            raise Blocked(f"another `corum recover` is working on {self.data.path}") from None
        if self._last.local.state == "stopped" and not self._try_lock():
            raise Blocked(
                f"a process uses {self.data.path}, but does not answer at {self._own_url}: "
                "stop this machine's member, and run this again"
            )
        if self.is_staged():
            raise Blocked("another `corum recover` has just recovered this machine")
        self._may_clear = True

    def _try_lock(self) -> bool:
        if not self._has_lock:
            with suppress(DataDirLocked, FileNotFoundError):  # its holder may be renaming it
                self.data.lock()
                self._held.callback(self.data.unlock)
                self._has_lock = True
        return self._has_lock

    def stop(self, member: Copy, successor: Successor) -> bool:
        """Stop a running member for good. Return False if it refuses or does not answer."""
        if member is not self._last.local:
            url = next(url for url, one in self._last.others.items() if one is member)
            return self._network.stop(url, member, successor)
        # The member writes this file as its last act.
        return self._network.stop(self._own_url, member, successor) and self.wait(
            "Stopping the member", lambda: self._local.successor() == successor
        )

    def commit(self, successor: Successor) -> None:
        self._may_clear = False
        with as_owner_of(self.data.path):
            self._local.commit(successor)

    def install(self) -> None:
        """Put the committed data in place, or wait while `corum member run` does."""
        if self._last.local.returns:
            self.wait("Waiting for the member", lambda: not self.is_staged())
        if self.is_staged():
            with as_owner_of(self.data.path):
                self.data.create()  # an interruption may have left no folder to lock
        if not self.wait("Locking the data", lambda: not self.is_staged() or self._try_lock()):
            raise Blocked(
                f"the new data is ready, but a process uses {self.data.path}: stop this machine's "
                "member, and run this again"
            )
        if self.is_staged():
            with as_owner_of(self.data.path):
                self._local.install()
