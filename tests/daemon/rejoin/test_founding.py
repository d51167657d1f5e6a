"""Three members found a cluster, empty or from a backup, on real files, and are killed meanwhile.

The network is a stand-in that returns the members' announcements.
"""

from __future__ import annotations

import itertools
import shutil
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, cast

import pytest

import corum
from corum import config
from corum.apps.backup.log import Log
from corum.apps.backup.points import BUMP
from corum.apps.backup.stores import open_store
from corum.backend import schema
from corum.common import system
from corum.common.values import ClusterId
from corum.daemon import repairs
from corum.daemon.joining import Running
from corum.daemon.rejoin.admin import Blocked
from corum.daemon.rejoin.beacon import Waiting
from corum.daemon.rejoin.founding import Founding
from corum.daemon.rejoin.local_data import LocalData
from corum.daemon.rejoin.restoring import Request, Restoring
from corum.daemon.rejoin.start import Start
from corum.datadir.stopped import open_backend
from corum.membership.bootstrap import BootstrapError
from corum.mvcc.revision import main_of
from corum.wal import DataDir
from support.backups import agent_thread, wait_saved

URLS = {name: f"http://127.0.0.1:{port}" for port, name in enumerate(("m1", "m2", "m3"), 1)}


class Killed(BaseException):
    pass


class Machine:
    """One `corum member run`. It is also that command's network and beacon."""

    given = callers = ()

    def __init__(self, folder: Path, name: str, every: list[Machine]) -> None:
        listed = ",".join(map("=".join, URLS.items()))
        flags = [f"--name={name}", f"--initial-advertise-peer-urls={URLS[name]}"]
        self.config = config.parse([*flags, f"--initial-cluster={listed}"], {})
        self.data = LocalData(DataDir(folder / name), self._log)
        self.request: Request | None = None
        self.start: Start | None = None
        self.cluster = 0
        """The id of the cluster in which it runs."""
        self.said = ""
        self._every = every

    def _log(self, level: str, message: str, /, **fields: object) -> None:
        self.said += f"{message} {fields}\n"

    def step(self) -> None:
        me, data = cast(Any, self), self.data
        try:
            if self.start is None:
                data.dir.create()
                data.dir.lock()
                parts = (self.config, data, self._log)
                founding = Restoring(*parts, self.request) if self.request else Founding(*parts)
                self.start = Start(self.config, data, me, founding, self._log)
                if not self.start.is_ready():
                    return
            else:
                self.start.attempt(me)
            data.forget_agreements()
            self.cluster = data.examine().cluster_id
        except Blocked as error:
            self.said += f"{error}\n"
        except Killed:
            self.stop()

    def stop(self) -> None:
        self.start, self.cluster = None, 0
        self.data.dir.unlock()

    def ask(self, urls: Sequence[str]) -> dict[str, Running | Waiting]:
        answers: dict[str, Running | Waiting] = {}
        for url, other in zip(URLS.values(), self._every, strict=True):
            if url in urls and other.cluster:
                answers[url] = Running(ClusterId(other.cluster), [])
            elif url in urls and other.start is not None:
                state, cluster, offer = other.start.announcement()
                answers[url] = Waiting(state, f"{cluster:x}", "", offer)
        return answers

    def view(self, endpoints: Sequence[str]) -> None:
        raise Blocked("no quorum can be reached")

    def connect_error(self, url: str) -> str:
        return "connection refused"

    def has_listened(self) -> bool:
        return True

    def last_revisions(self) -> list[int]:
        """Return the revisions of the last key and of the mark that raises the revision."""
        with open_backend(self.data.dir) as saved:
            (keys,) = (one for one in saved.buckets() if one.name == schema.KEY.encode())
            return [main_of(key) for rows in keys.scan() for key, _ in rows][-2:]


def machines(folder: Path, request: Request | None = None) -> list[Machine]:
    every: list[Machine] = []
    every += [Machine(folder, name, every) for name in URLS]
    for machine in every:
        machine.request = request
    return every


def run(every: Sequence[Machine]) -> set[int]:
    """Let them take turns, stop them, and return the clusters in which they ran, or 0."""
    try:
        for machine in itertools.islice(itertools.cycle(every), 12 * len(every)):
            if not machine.cluster:
                machine.step()
        return {machine.cluster for machine in every}
    finally:
        for machine in every:
            machine.stop()


def restored_revisions(every: Sequence[Machine]) -> tuple[int, int]:
    """Return the restored revision and the new cluster's first, which all must have alike."""
    ((restored, first),) = {tuple(machine.last_revisions()) for machine in every}
    assert first >= 4 + BUMP
    return restored, first


@pytest.fixture(autouse=True)
def no_syncs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(system, "sync", lambda _: None)
    monkeypatch.setattr("corum.wal.segments.reserve", lambda *_: None)


@pytest.fixture(scope="module")
def backup(tmp_path_factory: pytest.TempPathFactory) -> tuple[Request, list[int]]:
    """A store with the revisions 2 to 4, and a time at which each was the newest."""
    store, times_ns = tmp_path_factory.mktemp("store"), []
    log = Log(open_store(str(store)))
    with corum.Member() as member, corum.Client(member.endpoint) as client:  # noqa: SIM117
        with agent_thread(log, member.endpoint):
            for number in range(3):
                client.put(f"key{number}", "value")
                wait_saved(log, client)
                times_ns.append(log.newest().time_ns)
    return Request(str(store)), times_ns


@pytest.mark.slow
@pytest.mark.parametrize("restores", [False, True])
def test_a_kill_at_any_sync_still_gives_one_cluster(
    tmp_path: Path, backup: Any, monkeypatch: pytest.MonkeyPatch, restores: bool
) -> None:
    for step in itertools.count(1):
        syncs = itertools.count(1)

        def sync(fd: int, step: int = step, syncs: Any = syncs) -> None:
            if next(syncs) == step:
                raise Killed

        monkeypatch.setattr(system, "sync", sync)
        every = machines(tmp_path / "all", backup[0] if restores else None)
        (cluster,) = run(every)
        assert cluster, [machine.said for machine in every]
        for machine in every if restores else ():
            assert repairs.read(machine.data.dir)["restore"].total == 1
        assert not restores or restored_revisions(every)[0] == 4
        shutil.rmtree(tmp_path / "all")
        if next(syncs) <= step:
            break
    assert step > 15


def test_all_restore_the_earliest_of_their_times(tmp_path: Path, backup: Any) -> None:
    every = machines(tmp_path)
    for machine, time_ns in zip(every, reversed(backup[1]), strict=True):
        machine.request = replace(backup[0], time="10 minutes ago", time_ns=time_ns)
    (cluster,) = run(every)
    assert cluster
    assert restored_revisions(every)[0] == 2


@pytest.mark.parametrize("other", [None, "yesterday"])
def test_nothing_is_restored_while_the_options_differ(
    tmp_path: Path, backup: Any, other: str | None
) -> None:
    every = machines(tmp_path, backup[0])
    every[2].request = other and replace(backup[0], time=other, time_ns=backup[1][0])
    assert run(every) == {0}
    assert "m3 has no --restore-from, or another --time" in every[0].said


def test_good_data_is_replaced_only_when_told_and_only_once(tmp_path: Path, backup: Any) -> None:
    (old,) = run(machines(tmp_path))
    assert run(machines(tmp_path, backup[0])) == {old}
    for name in ("m2", "m3"):
        shutil.rmtree(tmp_path / name)
    every = machines(tmp_path, backup[0])
    assert run(every) == {old, 0}
    assert all(f"--discard-cluster={old:x}" in machine.said for machine in every)

    told = replace(backup[0], discarded=(old,))
    (new,) = run(machines(tmp_path, told))
    assert new not in (0, old)
    assert any(tmp_path.glob("m1/member.replaced-*/wal/*.wal"))
    assert run(machines(tmp_path, told)) == {new}


def test_a_forgotten_flag_does_not_restore_twice(tmp_path: Path, backup: Any) -> None:
    (first,) = run(machines(tmp_path, backup[0]))
    for name in URLS:
        shutil.rmtree(tmp_path / name / "member/wal")
    with pytest.raises(BootstrapError, match=f"restored before.*--discard-cluster={first:x}"):
        run(machines(tmp_path, backup[0]))
    (second,) = run(machines(tmp_path, replace(backup[0], discarded=(first,))))
    assert second not in (0, first)


@pytest.mark.parametrize("writes", [3, 4])
def test_damaged_data_that_is_newer_than_the_backup_is_replaced_only_when_told(
    tmp_path: Path, backup: Any, writes: int
) -> None:
    member = corum.Member(name="m1", data_dir=tmp_path / "m1")
    with member, corum.Client(member.endpoint) as client:
        for _ in range(writes):
            client.put("key", "value")
    shutil.rmtree(tmp_path / "m1/member/wal")
    request = backup[0]
    if writes > 3:
        with pytest.raises(BootstrapError, match=r"ends with revision 4, .* has 5") as refusal:
            run(machines(tmp_path, request))
        request = replace(request, discarded=(int(str(refusal.value).rpartition("=")[2], 16),))
    (cluster,) = run(machines(tmp_path, request))
    assert cluster


@pytest.mark.parametrize("is_newer", [False, True])
def test_a_log_that_is_newer_than_the_backup_is_replaced_only_when_told(
    tmp_path: Path, is_newer: bool
) -> None:
    """The database is unreadable. Later entries that write no key do not count."""
    (tmp_path / "store").mkdir()
    request, log = Request(str(tmp_path / "store")), Log(open_store(str(tmp_path / "store")))
    member = corum.Member(name="m1", data_dir=tmp_path / "m1")
    with member, corum.Client(member.endpoint) as client:
        client.lease(900)
        with agent_thread(log, member.endpoint):
            client.put("key", "saved")
            wait_saved(log, client)
        if is_newer:
            client.put("key", "only in the log")
        client.lease(900)
    DataDir(tmp_path / "m1").backend.write_bytes(b"damaged" * 10_000)
    if is_newer:
        with pytest.raises(BootstrapError, match="writes that the backup may lack") as refusal:
            run(machines(tmp_path, request))
        request = replace(request, discarded=(int(str(refusal.value).rpartition("=")[2], 16),))
    (cluster,) = run(machines(tmp_path, request))
    assert cluster
