"""Starts the process of the steward and the backup agent (`cli.companions`) beside a member.

They share a process, and a shell restarts it, because each further Python takes 7 to 25 MiB.
"""

from __future__ import annotations

import os
import shlex
import sys
from typing import Final

from corum.common.values import value
from corum.home.files import layout
from corum.home.files.layout import Home, Refused

RESTART_S: Final = 10
"""The pause after a failure."""
AGAIN: Final = os.EX_TEMPFAIL
"""The exit status that asks for a restart at once. With 0 there is none."""
_RESTARTING: Final = f"""until "$@"; do
  status=$?; [ $status = {AGAIN} ] && continue
  echo "the steward and the backup agent ended with status $status, and will start again" >&2
  command -p sleep {RESTART_S}; kill -0 $PPID 2>/dev/null || exit
done"""


def start(home: Home) -> None:
    """Start the process. A pipe ties it to this one, also across an exec."""
    reader, writer = os.pipe()
    os.set_inheritable(writer, True)
    actions = [(os.POSIX_SPAWN_DUP2, reader, 0), (os.POSIX_SPAWN_CLOSE, writer)]
    foreign = ("ETCD", "NOTIFY_SOCKET", layout.VARIABLE, "CORUM_BACKUP")
    variables = {name: text for name, text in os.environ.items() if not name.startswith(foreign)}
    python = (sys.executable, "-P", "-m", "corum.cli.companions", str(home.path))
    argv = ["sh", "-c", _RESTARTING, "sh", *python]
    os.posix_spawn("/bin/sh", argv, variables, file_actions=actions)
    os.close(reader)


@value
class AgentCommand:
    """How `corum backup run` is called."""

    arguments: list[str]
    variables: dict[str, str]


def agent_command(home: Home) -> AgentCommand | None:
    """The agent reads from this member. If that fails, another voter's agent takes over.

    Raises Refused, OSError, KeyError, ValueError.
    """
    if not home.has(layout.BACKUP_SETTINGS):
        return None
    if (original := home.original()) and _store_of(original) == _store_of(home):
        raise Refused(
            f"{home.path} is a copy of {original.path}, and must not save to the same store. If it "
            f"replaces that home, rename {original.path}"
        )
    settings, backup = home.variables(layout.SETTINGS), home.variables(layout.BACKUP_SETTINGS)
    own = {"ETCDCTL_ENDPOINTS": settings["ETCD_ADVERTISE_CLIENT_URLS"]}
    # The authorities vouch for the cluster, whose id changes with a recovery.
    arguments = [backup["CORUM_BACKUP_STORE"], "--new-cluster"]
    arguments += ["--metrics-addr", backup["CORUM_BACKUP_METRICS"]]
    arguments += shlex.split(settings.get("CORUM_BACKUP_ARGS", ""))
    return AgentCommand(arguments, home.variables(layout.LOGIN) | own | backup)


def _store_of(home: Home) -> set[str]:
    found = home.variables(layout.BACKUP_SETTINGS) if home.has(layout.BACKUP_SETTINGS) else {}
    return {
        found[name] for name in found if name.startswith(("CORUM_BACKUP_STORE", "AWS_ENDPOINT"))
    }
