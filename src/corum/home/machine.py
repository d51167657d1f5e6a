"""The real machine around a home: its ports, its first data, its backup store and its service."""

from __future__ import annotations

import errno
import os
import shutil
import socket
import subprocess
import time
from collections.abc import Generator
from contextlib import closing, contextmanager, nullcontext, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from corum.apps.backup.errors import BackupError
from corum.apps.backup.stores import open_store
from corum.auth.store import ROOT, AuthStore
from corum.backend.bbolt import commit
from corum.backend.lmdb_backend import LmdbBackend
from corum.common.files import make_directories, sync_directory
from corum.datadir.restore import write_member
from corum.home import layout
from corum.home.layout import Home, Refused
from corum.home.roster import PORTS, Place
from corum.home.steps import Backup
from corum.membership.bootstrap import FirstList
from corum.repair.local_data import LocalData
from corum.telemetry import logs
from corum.wal import DataDir

UNIT: Final = "corum.service"
PLAIN_UNIT: Final = "etcd.service"
"""The package starts this one at its installation, as a lone member on localhost."""
PLAIN_SETTINGS: Final = Path("/etc/default/etcd")
SYSTEMD: Final = Path("/run/systemd/system")


class Service:
    """The systemd service of the default home. Methods do nothing if there is none."""

    def __init__(self, home: Home) -> None:
        is_possible = home.path == layout.DEFAULT and SYSTEMD.is_dir()
        self.exists = is_possible and _systemctl("cat", UNIT).returncode == 0

    def start(self) -> None:
        """Raises Refused."""
        self._run("enable", UNIT)
        self._run("start", "--no-block", UNIT)

    def stop(self) -> None:
        """Raises Refused."""
        self._run("stop", UNIT)

    def retire_plain_member(self) -> None:
        """Stop the package's own member, unless someone has configured it. Raises Refused."""
        if self.exists and _systemctl("is-active", PLAIN_UNIT).returncode == 0:
            lines = PLAIN_SETTINGS.read_text().splitlines() if PLAIN_SETTINGS.exists() else []
            if any(line.strip() and not line.lstrip().startswith("#") for line in lines):
                raise Refused(
                    f"{PLAIN_UNIT} runs with the settings of {PLAIN_SETTINGS}. If it is not "
                    f"needed, run `systemctl disable --now {PLAIN_UNIT}`"
                )
        self._run("disable", "--now", PLAIN_UNIT)

    def _run(self, *words: str) -> None:
        if self.exists and (done := _systemctl(*words)).returncode:
            raise Refused(f"systemctl {' '.join(words)}: {done.stderr.strip()}")


def _systemctl(*words: str) -> subprocess.CompletedProcess[str]:
    command = ["systemctl", *words]
    return subprocess.run(
        command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
    )


class ThisMachine:
    """A `steps.Host`."""

    def __init__(self, home: Home) -> None:
        self._home = home
        self.service = Service(home)

    def now_s(self) -> float:
        return time.time()

    def claim(self, place: Place) -> None:
        home = self._home
        _require_unshared(home)
        for pattern in ("member", "*/member", "*/data/member"):
            for folder in (found.parent for found in home.path.glob(pattern)):
                is_own = folder.parent == home.path and folder.name.split(".")[0] == layout.DATA
                if not is_own and LocalData(DataDir(folder), logs.get()).newest_revision() > 1:
                    raise Refused(f"{folder} holds a member's keys: move it aside, or give --home")
        _require_free(place, (0,))  # a wrong address must not cost the package's member its life
        self.service.retire_plain_member()
        _require_free(place, range(place.port, place.port + PORTS))
        make_directories(home.path)
        home.path.chmod(0o700)

    def create_data(self, first: FirstList, user: str) -> None:
        data = DataDir(self._home.path / layout.DATA)
        with _quiet(), self._home.as_owner():
            with suppress(FileNotFoundError):
                shutil.rmtree(data.path)
            data.create()
            users = data.path / "users" / data.backend.name
            make_directories(users.parent)
            with closing(LmdbBackend(users)) as backend:
                store = AuthStore(backend, _NoTokens())
                store.role_add(ROOT)
                for name in (ROOT, user):
                    store.user_add(name, b"", no_password=True)
                    store.user_grant_role(name, ROOT)
                store.enable()
                commit(backend, 1, 1)
            write_member(data, first, users)
            shutil.rmtree(users.parent)

    def set_data_aside(self) -> None:
        data = self._home.path / layout.DATA
        data.rename(f"{data}.removed-{datetime.now(UTC):%Y%m%dT%H%M%S.%f}")
        sync_directory(data.parent)

    def start_service(self) -> None:
        self.service.start()


@contextmanager
def _quiet() -> Generator[None]:
    logs.configure(level="warn")
    try:
        yield
    finally:
        logs.configure()


class _NoTokens:
    def forget_user(self, user: str) -> None: ...

    def forget_all(self) -> None: ...


def _require_unshared(home: Home) -> None:
    """A home becomes private, which must not happen to a directory such as /srv or /tmp."""
    path = home.path
    is_open = path != layout.DEFAULT and path.exists() and path.stat().st_mode & 0o077
    if is_open and not home.has(layout.ROSTER) and set(os.listdir(path)) - {"lost+found"}:
        raise Refused(
            f"{path} has other files, and other users may need it: give --home a directory of "
            f"its own, or run `chmod 700 {path}`"
        )


def _require_free(place: Place, ports: range | tuple[int, ...]) -> None:
    for port in ports:
        host = place.listen_host if port else place.host
        try:
            family = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)[0][0]
            if port or host == place.listen_host:  # a name may lead here through other addresses
                socket.create_server((host, port), family=family).close()
        except OSError as error:
            if error.errno == errno.EADDRINUSE:
                raise Refused(f"port {port} of {host} is in use: stop that program") from None
            if error.errno == errno.EACCES:
                raise Refused(f"this user may not open port {port}: give another --port") from None
            reason = "is not an address of this machine"
            raise Refused(f"{host} {reason} ({error.strerror})") from None


def checked_backup(home: Home, location: str, current: str = "") -> Backup:
    """Check that a store can be written, and is empty unless it is the `current` one.

    Raises Refused, OSError.
    """
    is_bucket = location.startswith("s3://")
    if location and "://" not in location:
        location = os.path.abspath(location)
        if Path(location).is_relative_to(home.path):
            raise Refused(f"{location} would be lost with this home: choose another disk, or S3")
        make_store(home, location)
    try:
        store = open_store(location)
        if location != current and next(store.names("log"), None):
            raise Refused(
                f"{location} holds a backup: choose an empty store, or to restore that one, run "
                "`corum recover`"
            )
        with nullcontext() if is_bucket or not home.path.exists() else home.as_owner():
            store.write("corum-probe", [b""])
            store.delete(["corum-probe"])
    except BackupError as error:
        raise Refused(str(error)) from None
    wanted = {name: text for name, text in os.environ.items() if name.startswith("AWS_")}
    return Backup(location, wanted if is_bucket else {})


def make_store(home: Home, location: str) -> None:
    """Create a store's missing directory for the user of the service. Raises OSError."""
    path = Path(location)
    if location and "://" not in location and not path.exists():
        make_directories(path.parent, 0o755)
        make_directories(path)
        if os.geteuid() == 0 and home.path.exists():
            owner = home.path.stat()
            os.chown(path, owner.st_uid, owner.st_gid)
