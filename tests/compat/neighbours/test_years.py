"""Patroni and kube-apiserver live through three years, two rotations and all new machines.

After the set-up no file is copied. Each folder has a `corum access renew` of its own.
"""

import contextlib
import platform
import shutil
import subprocess
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from compat.neighbours import test_patroni as patroni
from compat.neighbours.conftest import FOLDER, Foreign, install
from compat.neighbours.test_patroni import base  # noqa: F401
from corum.home.files import derived
from corum.home.files.layout import Home
from corum.home.trust import certificates
from corum.home.trust.certificates import DAY_S
from home.test_renewal import Years
from support import moved_go_clock
from support.homes import CORUM, Machines
from support.kubernetes import ApiServer, await_listed, await_writes, started, writing
from support.servers import ours, plain_environment
from support.waiting import WAIT_S, until

pytestmark = [pytest.mark.process, pytest.mark.long, pytest.mark.compat, pytest.mark.timeout(3_600)]

LIFE_DAYS = 120
STEP_DAYS = 55
"""After one step a renewal is due, and neither overdue nor too late for the members."""
SLOW_S = 10 * WAIT_S


class MovedForeign(Foreign):
    """Only OpenSSL sees the moved clock: Patroni would take a jump for a timeout."""

    years: Years

    def environment(self, **more: str) -> dict[str, str]:
        return super().environment(**more, **self.years.environment, MOVED_CLOCK_ONLY_TIME="1")


class Scene:
    def __init__(self, folder: Path, stack: contextlib.ExitStack) -> None:
        self.folder, self.stack, self.years = folder, stack, Years(folder)
        self.variables = plain_environment(self.years.environment)
        self.machines = stack.enter_context(Machines(folder, self.years.environment))
        self.members = ["m1", "m2", "m3"]
        self.folders: list[Path] = []
        self.api = ApiServer(folder, "")
        self.api_process = stack.enter_context(contextlib.ExitStack())
        self.api_pid = self.api_starts = 0

    def start(self, *words: object) -> subprocess.Popen[bytes]:
        at = self.machines.at(self.members[-1])
        argv = list(map(str, (CORUM, *words, *at)))
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        return subprocess.Popen(argv, env=self.variables, **pipes)

    def corum(self, *words: object) -> str:
        """Run a command on the newest voter, by the moved clock."""
        with self.start(*words) as process:
            self.wait(lambda: process.poll() is not None)
            output = process.stdout.read().decode()
        assert process.returncode == 0, output
        print(f"day {self.years.days}: corum", *words[:3], flush=True)
        return output

    def wait(self, condition) -> None:
        """Meanwhile, restart the API server when its folder asks for that, as systemd would."""

        def holds() -> bool:
            if (asked := self.folder / "restart").exists():
                self.start_api()
                asked.unlink()
            return condition()

        def logs() -> str:
            return "\n".join(path.with_suffix(".log").read_text()[-800:] for path in self.folders)

        until(holds, complaint=logs, timeout_s=SLOW_S, every_s=0.3)

    def keep_current(self, folder: Path, *flags: str) -> None:
        argv = [CORUM, "access", "renew", folder, "--every=3", *flags]
        self.stack.enter_context(started(argv, folder.with_suffix(".log"), **self.variables))
        self.folders.append(folder)

    def start_api(self) -> None:
        self.api_process.close()
        found = Home(self.folder / "kube").variables("env")
        argv = [word for word in self.api.argv if "--etcd-servers" not in str(word)]
        names = {"servers": "ENDPOINTS", "cafile": "CACERT", "certfile": "CERT", "keyfile": "KEY"}
        argv += [f"--etcd-{flag}={found[f'ETCDCTL_{name}']}" for flag, name in names.items()]
        log = self.folder / "api.log"
        self.api_pid = self.api_process.enter_context(started(argv, log)).pid
        self.api_starts += 1
        moved_go_clock.move(self.api_pid, self.years.days * DAY_S)
        until(
            lambda: self.api.call("/readyz")[0] == 200,
            complaint=lambda: log.read_text()[-3_000:],
            timeout_s=SLOW_S,
            every_s=0.5,
        )

    def live(self, steps: int) -> None:
        def are_renewed() -> bool:
            logs = [folder.with_suffix(".log").read_text() for folder in self.folders]
            if not all(log.endswith(" UTC.\n") for log in logs):  # a run is under way
                return False
            ends_s = [certificates.expiry_s((f / "client.crt").read_text()) for f in self.folders]
            left = (min(ends_s) - time.time()) / DAY_S - self.years.days
            homes = [self.folder / name for name in self.members]
            return left > LIFE_DAYS - 1 and min(map(self.years.days_left, homes)) > 89

        for _ in range(steps):
            self.years.go_by(STEP_DAYS)
            moved_go_clock.move(self.api_pid, self.years.days * DAY_S)
            self.wait(are_renewed)

    def await_vote(self, name: str) -> None:
        home = self.machines.home(name)
        self.wait(lambda: derived.own_machine(home, derived.own_roster(home)).has_voted)

    def replace_oldest(self, name: str) -> None:
        machines = self.machines
        [invitation] = [
            line
            for line in self.corum("invite", *machines.place(name)).splitlines()
            if line.startswith("corum-invitation")
        ]
        join = [CORUM, "join", "-", *map(str, machines.at(name))]
        subprocess.run(join, input=invitation.encode(), env=self.variables, check=True)
        machines.start(name)
        self.await_vote(name)
        self.corum("member", "remove", old := self.members.pop(0))
        self.members.append(name)
        machines.kill(old)
        shutil.rmtree(self.folder / old)
        urls = set(map(machines.url, self.members))

        def knows_members(folder: Path) -> bool:
            return set(Home(folder).variables("env")["ETCDCTL_ENDPOINTS"].split(",")) == urls

        self.wait(lambda: all(map(knows_members, self.folders)))
        self.await_reloads()

    def await_reloads(self) -> None:
        """Runs in one folder take turns, so this one ends after a reload that is under way."""
        argv = [CORUM, "access", "renew", self.folder / "kube", "--reload", self.reload]
        with subprocess.Popen(argv, env=self.variables) as process:
            self.wait(lambda: process.poll() is not None)
        assert process.returncode == 0

    @property
    def reload(self) -> str:
        """A new certificate alone needs no restart."""
        asked = self.folder / "restart"
        wait = f"touch {asked}; while [ -e {asked} ]; do sleep 1; done"
        return f'[ "$CORUM_CHANGED" = client.crt ] || {{ {wait}; }}'


def succeeds(argv: list[object], variables: dict[str, str]) -> bool:
    return subprocess.call(argv, env=variables) == 0


@pytest.fixture
def scene(base: Path) -> Iterator[Scene]:  # noqa: F811
    if platform.machine() != "x86_64" or not shutil.which("cc"):
        pytest.skip("needs x86-64 and a C compiler")
    with contextlib.ExitStack() as stack:
        made = Scene(base, stack)
        made.machines.found("m1")
        for name in made.members[1:]:
            made.machines.add(name)
        made.machines.settle(*made.members)
        yield made


def test_no_file_is_carried_and_postgres_is_never_demoted(scene: Scene) -> None:
    packages = ("patroni[etcd3]==4.1.5", "psycopg2-binary")
    foreign = MovedForeign(install(FOLDER.with_name("patroni-4.1.5"), packages), ours())
    foreign.years, files = scene.years, scene.folder / "patroni"
    add = "access", "add", "--renewing", "--days", LIFE_DAYS
    scene.corum(*add, "patroni", "--prefix", "/service/", "--output", files)
    scene.corum(*add, "kube", "--admin", "--output", scene.folder / "kube")
    if user := patroni.unprivileged():
        subprocess.run(["chown", "-R", user, files], check=True)
    scene.keep_current(files)
    scene.keep_current(scene.folder / "kube", "--reload", scene.reload)
    hosts = Home(files).variables("env")["ETCDCTL_ENDPOINTS"].replace("https://", "")
    settings = {"hosts": hosts, "protocol": "https", "cacert": f"{files}/ca.crt"}
    settings |= {"cert": f"{files}/client.crt", "key": f"{files}/client.key"}
    scene.start_api()
    scene.api.create_namespace()

    with (
        patroni.replicating(foreign, settings, "etcd3", scene.folder) as nodes,
        writing(scene.api) as written,
    ):
        primary, state = nodes[0], "select pg_postmaster_start_time(), pg_is_in_recovery()"
        before = primary.sql(state)

        def check() -> None:
            patroni.await_renewals(nodes)
            await_writes(written)
            assert primary.sql(state) == before, primary.tail()

        for year, name in enumerate(("m4", "m5", "m6")):
            scene.live(7)
            check()
            scene.replace_oldest(name)
            check()
            if year < 2:
                assert "is replaced" in scene.corum("authority", "rotate", "clients")
                check()
                scene.await_reloads()

        # Only new connections prove that each program uses certificates that came after its start.
        starts = scene.api_starts
        scene.live(3)
        for name in scene.members:
            scene.machines.kill(name)
            scene.machines.start(name)
            argv = [Path(CORUM).with_name("etcdctl"), "endpoint", "health"]
            login = scene.machines.home(name).variables("client.env") | scene.variables
            until(partial(succeeds, argv, login), timeout_s=SLOW_S, every_s=1)
            check()
        assert (scene.years.days > 3 * 365, scene.api_starts) == (True, starts)
        assert "demot" not in (primary.folder / "log").read_text().lower()
        assert "Warning: the" not in scene.corum("access", "list")
        await_listed(scene.api, written)
        patroni.fail_over(nodes)
