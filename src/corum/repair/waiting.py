"""Runs a `Start` on real files and sockets, and repeats its attempts until etcd can start."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from corum.client.errors import ClientError
from corum.client.options import Options
from corum.common.retry import Blocked
from corum.config import Config
from corum.daemon import tls
from corum.daemon.settings import Settings, settings_of
from corum.datadir import markers
from corum.errors import AUTH_FAILED, AUTH_PERMISSION_DENIED, TOO_MANY_LEARNERS, USER_EMPTY
from corum.membership.bootstrap import BootstrapError
from corum.repair.admin import NO_PLACE, POLL_S
from corum.repair.beacon import Beacon, State
from corum.repair.founding import Founding
from corum.repair.local_data import LocalData
from corum.repair.network import Network
from corum.repair.returning import LocalFiles, Recovered, Returning
from corum.repair.start import Start
from corum.telemetry import logs
from corum.telemetry.logger import no_log
from corum.wal import DataDir
from corum.wal.datadir import Contents

if TYPE_CHECKING:
    from corum.repair.restoring import Request

REMIND_S: Final = 30.0
LOGIN_PAUSE_S: Final = 5.0

Connect = Callable[[Settings, Options, Sequence[str]], Network]

_log = logs.get("member-run")


def prepare(
    config: Config,
    connection: Options,
    given: Sequence[str],
    restore: Request | None,
    *,
    repair_only: bool,
    connect: Connect | None = None,
) -> bool:
    """Block until etcd can start, and return whether it should have itself promoted.

    `connection` says how to log in, and `given` has the client endpoints that the user named.
    Raises BootstrapError, TlsError, BackendError, WalError, OSError, ValueError.
    """
    directory = DataDir(Path(config.data_dir), Path(config.wal_dir) if config.wal_dir else None)
    if config.proxy != "off" or directory.contents() in (Contents.PROXY, Contents.BOTH):
        if repair_only:
            return False
        raise BootstrapError("a proxy is not a member: start it with etcd")
    if config.discovery and restore is None and directory.contents() is not Contents.MEMBER:
        return False  # create nothing: discovery may turn it into a proxy
    client_tls, peer_tls = tls.prepare(config, config.data_dir, no_log)
    settings = replace(settings_of(config), client_tls=client_tls, peer_tls=peer_tls)
    network = (connect or Network)(settings, connection, given)
    directory.create()
    directory.lock()
    data = LocalData(directory, _log, sync=settings.sync)
    while True:
        with suppress(Recovered):
            _settle(config, settings, data, network, restore, repair_only and restore is None)
            break
    data.forget_agreements()
    if config.read_replica and any(directory.wal.glob("*.wal")):
        markers.REPLICA.note(directory, "started with --read-replica")
    directory.unlock()
    if config.read_replica or markers.REPLICA.read(directory):
        return False
    # A learner that an operator has added is left for the operator to promote.
    return not repair_only or data.has_rejoined()


def _settle(
    config: Config,
    settings: Settings,
    data: LocalData,
    network: Network,
    restore: Request | None,
    repair_only: bool,
) -> None:
    """Block until the directory has data to start on. Raises Recovered, too."""
    returning = Returning(config, LocalFiles(data, config.name), network, _log)

    def announced(announcement: Callable[[], tuple[State, int, str]]) -> closing[Beacon]:
        standing = returning.standing().encode()
        tls = settings.client_tls, settings.peer_tls
        return closing(Beacon(config, *tls, announcement, standing))

    try:
        returning.attempt(has_listened=False)
    except Blocked:
        with announced(lambda: ("joining", 0, "")) as waiting:
            _repeat(lambda: returning.attempt(has_listened=waiting.has_listened()))
    if restore is None:
        founding = Founding(config, data, _log)
    else:
        from corum.repair.restoring import Restoring

        founding = Restoring(config, data, _log, restore)
    start = Start(config, data, network, founding, _log)
    if not start.is_ready(repair_only=repair_only):
        with announced(start.announcement) as beacon:
            _repeat(lambda: returning.take_recovered_data() or start.attempt(beacon))


def _repeat(attempt: Callable[[], None]) -> None:
    reported, remind_s = "", 0.0
    while True:
        pause_s = POLL_S
        try:
            return attempt()
        except (AUTH_FAILED, AUTH_PERMISSION_DENIED, USER_EMPTY) as error:
            reason = f"{error}: log in as root, with --user or with --cert and --key"
            pause_s = LOGIN_PAUSE_S
        except TOO_MANY_LEARNERS:
            reason = NO_PLACE
        except (Blocked, ClientError) as error:
            reason = str(error)
        if reason != reported or time.monotonic() > remind_s:
            _log.warn("waiting to start this member", reason=reason)
            reported, remind_s = reason, time.monotonic() + REMIND_S
        time.sleep(pause_s)
