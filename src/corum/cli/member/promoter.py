"""A short-lived process beside a learner that promotes it once it has caught up.

Unlike --auto-promote it logs in, so it works under a Go leader with users, too.
"""

from __future__ import annotations

import os
import pickle
import signal
import sys
import time
from contextlib import suppress
from typing import Any, Final

from corum.cli.member.admin import POLL_S, Admin, Blocked
from corum.cli.member.beacon import ask_peers
from corum.client.errors import ClientError
from corum.daemon.joining import Running
from corum.daemon.tls import PortTls
from corum.telemetry import logs
from corum.values import value

PAUSE_MAX_S: Final = 5.0

_log = logs.get("member-run")


@value
class Task:
    member_id: int
    pid: int
    peer_urls: list[str]
    peer_tls: PortTls | None
    client_arguments: dict[str, Any]


def spawn(task: Task) -> None:
    """Start the process. The task goes through a pipe, because it may hold a password."""
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # survives exec, so etcd keeps no zombie
    reader, writer = os.pipe()
    argv = [sys.executable, "-P", "-c", f"from {__name__} import main; main()"]
    os.posix_spawn(argv[0], argv, os.environ, file_actions=[(os.POSIX_SPAWN_DUP2, reader, 0)])
    os.close(reader)
    with open(writer, "wb") as pipe:
        pickle.dump(task, pipe)


def main() -> None:
    """Try until the member votes or its process is gone."""
    with suppress(EOFError, KeyboardInterrupt):
        task: Task = pickle.load(sys.stdin.buffer)
        admin = Admin(task.client_arguments)
        reported, pause_s = "", POLL_S
        while os.getppid() == task.pid:
            try:
                _promote(task, admin)
                return
            except (Blocked, ClientError) as error:
                if str(error) != reported:
                    _log.info("waiting to promote this member", reason=(reported := str(error)))
            time.sleep(pause_s)
            pause_s = min(1.1 * pause_s, PAUSE_MAX_S)


def _promote(task: Task, admin: Admin) -> None:
    answers = ask_peers(task.peer_urls, task.peer_tls).values()
    listed = [m for answer in answers if isinstance(answer, Running) for m in answer.members]
    if any(m.id == task.member_id and not m.is_learner for m in listed):
        return
    view = admin.view([url for m in listed if not m.is_learner for url in m.client_urls])
    member = view.by_id(task.member_id)
    if member is not None and member.is_learner:
        admin.promote(view, member)
        _log.info("promoted this member", member_id=f"{task.member_id:x}")
