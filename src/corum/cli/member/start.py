"""`corum member run`: gives a data directory an identity in the cluster, then becomes `etcd`.

Every path ends by creating the log atomically, so etcd always starts as if restarted. Until then
each attempt works only from the state of the disk and the cluster, so the command can be killed
safely.

A bootstrap has two phases. A member agrees when all others say that they have no data, and records
that in a file. It starts when all others have agreed, or one of them runs. For a member that starts
late, the file proves that it has never voted. Without the file it would look like a member that
lost its data.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any, Final

from corum import config as configuration
from corum.apps.doctor.pages import connect_error
from corum.cli import etcd
from corum.cli.member import local_data
from corum.cli.member.admin import POLL_S, Admin, Blocked, View, label
from corum.cli.member.beacon import Beacon, State, Waiting, ask_peers
from corum.client.errors import ClientError
from corum.client.options import Tls
from corum.client.results import Member
from corum.common.addresses import parse
from corum.common.values import ClusterId, MemberId
from corum.config import Config, ConfigError, HelpWanted, VersionWanted
from corum.daemon import boot, failures, host_names, tls
from corum.daemon.from_flags import settings_of
from corum.daemon.initial_members import check_version
from corum.daemon.joining import Running, cluster_version
from corum.errors import AUTH_FAILED, AUTH_PERMISSION_DENIED, TOO_MANY_LEARNERS, USER_EMPTY
from corum.membership.bootstrap import BootstrapError, FirstList, static
from corum.membership.members import cluster_id, member_id
from corum.telemetry import logs
from corum.wal import DataDir, WalError
from corum.wal.snapshot_files import sync_directory

LISTEN_S: Final = 3.0
"""How long to listen, before a bootstrap, for surviving members that the flags do not list."""
REMIND_S: Final = 30.0
LOGIN_PAUSE_S: Final = 5.0
UNSURE: Final = "cannot tell whether a cluster exists"

Answers = Mapping[str, Running | Waiting]

_log = logs.get("member-run")


def run(flags: Sequence[str], arguments: dict[str, Any]) -> int:
    """Prepare the data directory and run etcd, or return an exit status on failure.

    `arguments` are passed to `corum.Client`.
    """
    try:
        config = configuration.parse(flags, os.environ)
    except ConfigError as error:
        return etcd.refuse(error, flags)
    except (HelpWanted, VersionWanted):
        return etcd.main(flags)
    try:
        Start(config, arguments).prepare()
    except (BootstrapError, tls.TlsError, WalError, OSError, ValueError) as error:
        _log.fatal("failed to start etcd", **failures.fields(error))
        return 1
    for name in [name for name in os.environ if name.startswith("ETCDCTL_")]:
        del os.environ[name]
    promotes = "auto-promote" not in config.given
    if not config.config_file:
        script = Path(sys.argv[0]).resolve().with_name("etcd")
        program = [str(script)] if script.is_file() else [sys.executable, "-P", "-m", etcd.__name__]
        os.execv(program[0], [*program, *["--auto-promote"] * promotes, *flags])
    # Flags cannot be added to a configuration file, so run the member without an exec.
    config.auto_promote |= promotes
    sys.argv = ["etcd", *flags]  # /debug/vars shows argv, which may contain a password
    return etcd._run(config, flags, None)


class Start:
    """Prepares a member's data directory for one start of etcd."""

    def __init__(self, config: Config, arguments: dict[str, Any]) -> None:
        if config.proxy != "off":
            raise BootstrapError("a proxy is not a member: start it with etcd")
        self._config = config
        self._urls = list(config.initial_advertise_peer_urls)
        self._others = {name: urls for name, urls in config.members.items() if name != config.name}
        self._other_urls = [url for urls in self._others.values() for url in urls]
        token = config.initial_cluster_token
        self._new_id = cluster_id([member_id(urls, token) for urls in config.members.values()])
        wal_dir = Path(config.wal_dir) if config.wal_dir else None
        self._data = DataDir(Path(config.data_dir), wal_dir)
        self._agreement = self._data.member / f"bootstrap-{self._new_id:x}"
        self._client_tls, self._peer_tls = tls.prepare(config, config.data_dir, _ignore)
        self._dial_tls = self._peer_tls and self._peer_tls.client()
        self._settings = settings_of(config)
        self._admin = Admin({**arguments, "tls": arguments["tls"] or _own_tls(self._client_tls)})
        self._damage = ""

    def prepare(self) -> None:
        """Examine the data, and bootstrap or join if needed. Blocks until etcd can start."""
        self._data.create()
        self._data.lock()
        found = local_data.examine(self._data)
        is_forced = self._config.force_new_cluster
        answers: Answers = self._ask(self._other_urls) if found.is_blank or is_forced else {}
        if is_forced:
            _require_none_runs(answers)
        if _is_void(answers, found.cluster_id, found.member_id):
            reason = "the log holds no data, and the cluster does not expect this member"
            found = local_data.Examined("damaged", reason)
        # With a truncated log, this member could vote for a candidate that lacks acknowledged
        # writes.
        votes_alone = found.is_alone or is_forced
        if found.state == "good" or (found.state == "doubtful" and votes_alone):
            _log.info("starting with the existing data", member_id=f"{found.member_id:x}")
        else:
            self._damage = found.reason
            if self._damage:
                _log.warn("the data is damaged", error=self._damage)
            self._wait_for_identity()
        if self._agreement.exists():
            self._agreement.unlink()
            sync_directory(self._data.member)
        self._data.unlock()

    def _ask(self, urls: Sequence[str]) -> Answers:
        return ask_peers(urls, self._dial_tls, self._settings.local_address)

    def _wait_for_identity(self) -> None:
        """Create the log as soon as that is safe."""
        config = self._config
        if config.discovery or config.discovery_srv or config.discovery_endpoints:
            raise BootstrapError("corum member run needs --initial-cluster instead of discovery")
        if config.force_new_cluster:
            raise BootstrapError("--force-new-cluster needs good data: use it on a survivor")
        beacon = Beacon(config, self._client_tls, self._peer_tls, self._new_id, self._state())
        reported, remind_s = "", 0.0
        with closing(beacon):
            while True:
                pause_s = POLL_S
                try:
                    return self._attempt(beacon)
                except (AUTH_FAILED, AUTH_PERMISSION_DENIED, USER_EMPTY) as error:
                    reason = f"{error}: log in as root, with --user or with --cert and --key"
                    pause_s = LOGIN_PAUSE_S
                except TOO_MANY_LEARNERS as error:
                    reason = f"{error}: if no other member is joining, remove or promote a learner"
                except (Blocked, ClientError) as error:
                    reason = str(error)
                if reason != reported or time.monotonic() > remind_s:
                    _log.warn("waiting to start this member", reason=reason)
                    reported, remind_s = reason, time.monotonic() + REMIND_S
                time.sleep(pause_s)

    def _state(self) -> State:
        config = self._config
        is_new = config.initial_cluster_state == "new" and config.name in config.members
        if not is_new or self._damage or local_data.was_set_aside(self._data):
            return "joining"
        return "agreed" if self._agreement.exists() else "new"

    def _attempt(self, beacon: Beacon) -> None:
        answers = self._ask(self._other_urls)
        running = {answer.cluster for answer in answers.values() if isinstance(answer, Running)}
        is_founded = beacon.state == "agreed" and running == {self._new_id}
        if is_founded and not _is_void(answers, self._new_id, self._founder_id()):
            return self._bootstrap()
        if running:
            return self._join(self._view(answers), beacon)
        if beacon.state != "agreed" and self._reaches_endpoint():
            return self._join(self._view(answers), beacon)
        if beacon.state == "joining":
            raise Blocked(
                "no other member runs, and this one may only join: "
                "start the others, or restore a backup if all have lost their data"
            )
        if beacon.state == "new":
            self._require_others(answers, ("new", "agreed"))
            self._require_no_survivor(beacon)
            self._agreement.touch(0o600)
            sync_directory(self._data.member)
            beacon.state = "agreed"
        self._require_others(answers, ("agreed",))
        return self._bootstrap()

    # ---- a new cluster

    def _require_others(self, answers: Answers, states: Sequence[State]) -> None:
        for name, urls in self._others.items():
            answer = next((answers[url] for url in urls if url in answers), None)
            if not isinstance(answer, Waiting):
                cause = connect_error(urls[0]) or "no answer; check the peer certificates"
                raise Blocked(f"{UNSURE}: {name} may have data ({urls[0]}: {cause})")
            if answer.state == "joining":
                raise Blocked(f"{name} belongs to an existing cluster, of which no member runs")
            if answer.cluster != f"{self._new_id:x}":
                raise Blocked(f"{name} has another --initial-cluster or --initial-cluster-token")
            if answer.state not in states:
                raise Blocked(f"{name} has not agreed to a new cluster yet")

    def _require_no_survivor(self, beacon: Beacon) -> None:
        """Raise Blocked if there may be running members that --initial-cluster does not name."""
        own = (*self._config.advertise_client_urls, *self._config.listen_client_urls)
        foreign = set(map(_host_port, self._admin.given)) - set(map(_host_port, own))
        if foreign and (not self._others or len(foreign) > len(self._config.members)):
            raise Blocked(f"{UNSURE}: --endpoints names further members, and none answers")
        if beacon.caller:
            raise Blocked(
                f"a member at {beacon.caller} has called this one, so a cluster exists: "
                "name its members in --initial-cluster or --endpoints"
            )
        if time.monotonic() < beacon.started_s + LISTEN_S:
            raise Blocked("listening for members of an earlier cluster")

    def _founder_id(self) -> int:
        config = self._config
        return member_id(config.members[config.name], config.initial_cluster_token)

    def _bootstrap(self) -> None:
        config = self._config
        token, resolve = config.initial_cluster_token, host_names.resolver(_ignore)
        first = static(config.members, token, config.name, self._urls, resolve)
        _log.info("bootstrapping a new cluster", cluster_id=f"{first.cluster:x}")
        _close(boot.create(self._data, first))

    # ---- an existing cluster

    def _reaches_endpoint(self) -> bool:
        return any(not connect_error(endpoint) for endpoint in self._admin.given)

    def _view(self, answers: Answers) -> View:
        running = [answer for answer in answers.values() if isinstance(answer, Running)]
        voters = [m for answer in running for m in answer.members if not m.is_learner]
        view = self._admin.view([url for m in voters for url in m.client_urls])
        if any(answer.cluster != view.cluster_id for answer in running):
            raise Blocked("the other members belong to different clusters: run corum doctor")
        if view.at([*self._urls, *self._other_urls]) is None and not self._reaches_endpoint():
            raise Blocked(
                f"cluster {view.cluster_id:x} answers, but has no peer URL of --initial-cluster: "
                "to join it, give --endpoints"
            )
        return view

    def _join(self, view: View, beacon: Beacon) -> None:
        """Join under a new id. Even an old id that looks unused may have acknowledged entries."""
        self._check_peers(view)
        old = self._old_identity(view)
        if old is not None:
            self._require_stopped(view, old, beacon)
        beacon.state = "joining"
        if self._damage:
            _log.warn("set the damaged files aside", path=str(local_data.set_aside(self._data)))
            self._damage = ""
        if old is not None:
            self._admin.remove(view, old)
            _log.info("removed the old identity", member_id=f"{old.member_id:x}")
        new_id = MemberId(self._admin.add_learner(view, self._urls).member_id)
        _log.info("joining as a learner", member_id=f"{new_id:x}")
        _close(boot.join(self._data, FirstList(ClusterId(view.cluster_id), new_id, ())))

    def _check_peers(self, view: View) -> None:
        """Make sure that this member could run in the cluster, before anything is changed."""
        urls = [url for member in view.voters if view.serves(member) for url in member.peer_urls]
        version = cluster_version(urls, self._dial_tls, self._settings.local_address)
        if version is None:
            raise Blocked(f"no cluster version from {','.join(urls)}: check the peer certificates")
        check_version(version, self._settings.node.cluster_version)

    def _old_identity(self, view: View) -> Member | None:
        name = self._config.name
        old = view.at(self._urls)
        if old is not None and old.name not in ("", name):
            raise Blocked(
                f"this peer URL belongs to {label(old)}: correct the flags, "
                f"or run etcdctl member remove {old.member_id:x}"
            )
        if old is not None or "name" not in self._config.given:
            return old
        named = [member for member in view.members if member.name == name]
        if len(named) > 1:
            raise Blocked(f"several members are called {name}: choose another --name")
        return named[0] if named else None

    def _require_stopped(self, view: View, old: Member, beacon: Beacon) -> None:
        """Raise Blocked if the old member is still running.

        A frozen member answers no requests, so this also checks whether its peer port is open.
        """
        answers = self._ask(old.peer_urls)
        for url in old.peer_urls:
            answer = answers.get(url)
            is_own = isinstance(answer, Waiting) and answer.process == beacon.process
            if not is_own and not connect_error(url):
                raise Blocked(f"{label(old)} still runs at {url}: stop it, or use another --name")
        if self._admin.is_connected(view, old):
            raise Blocked(f"{label(old)} still runs: the cluster is connected to it")


def _require_none_runs(answers: Answers) -> None:
    """Keep a forgotten --force-new-cluster from splitting a cluster that has recovered."""
    for url, answer in answers.items():
        if isinstance(answer, Running):
            raise BootstrapError(
                f"--force-new-cluster would start a second cluster beside the member at {url}: "
                "remove the flag, or stop that member"
            )


def _is_void(answers: Answers, cluster: int, member: int) -> bool:
    """Whether running members show that this id was removed, or has already run with data."""
    running = [answer for answer in answers.values() if isinstance(answer, Running)]
    known = [one for answer in running if answer.cluster == cluster for one in answer.members]
    listed = [one for one in known if one.id == member]
    return any(one.client_urls for one in listed) if listed else bool(known)


def _own_tls(port: tls.PortTls | None) -> Tls | None:
    """Return the member's certificates as client TLS settings, for use if no TLS options are
    given."""
    return port and Tls(
        ca_file=port.ca_file or None,
        cert_file=port.client_cert_file,
        key_file=port.client_key_file,
        skip_verify=port.self_signed,
    )


def _host_port(url: str) -> tuple[str, int]:
    _, host, port = parse(url)
    return "127.0.0.1" if host in ("localhost", "0.0.0.0") else host, port


def _close(booted: boot.Booted) -> None:
    assert booted.wal is not None
    booted.wal.close()


def _ignore(*_: object, **__: object) -> None:
    """Drop a log line that etcd will log itself."""
