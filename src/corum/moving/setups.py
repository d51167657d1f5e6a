"""Reads how a member is started: from its process, a pod's manifest or a file of settings."""

from __future__ import annotations

import os
import re
import shlex
import socket
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Literal

import msgspec
import yaml

from corum.home import env_files
from corum.home.layout import Refused

MANIFEST: Final = Path("/etc/kubernetes/manifests/etcd.yaml")
DEBIAN_SETTINGS: Final = Path("/etc/default/etcd")
PROCESSES: Final = Path("/proc")
FILE_BYTES_MAX: Final = 1 << 20


@dataclass
class Setup:
    kind: Literal["pod", "container", "service"]
    origin: str
    flags: list[str]
    variables: dict[str, str] = field(default_factory=dict[str, str], repr=False)
    user_id: int | None = None
    working_directory: str = "/"
    mounts: Mapping[str, str] = field(default_factory=dict[str, str])
    """For folders that the member sees, their paths on this machine."""

    def on_host(self, path: str) -> str:
        """Return where this command finds a path of the member's settings."""
        seen = Path(self.working_directory, path)
        for folder in sorted(self.mounts, key=len, reverse=True):
            if seen.is_relative_to(folder):
                return str(self.mounts[folder] / seen.relative_to(folder))
        return str(seen)


def find(named: str | None) -> Setup:
    """Read a file or a process id; by default kubeadm's manifest, or the only etcd that runs.

    Raises Refused, OSError.
    """
    if named:
        return _of_process(named) if named.isdigit() else _of_file(Path(os.path.abspath(named)))
    if MANIFEST.exists():
        return _of_file(MANIFEST)
    running: list[str] = []
    for name in PROCESSES.glob("[0-9]*/comm"):
        with suppress(OSError):  # the process has ended
            running += [name.parent.name] * (name.read_bytes() == b"etcd\n")
    if len(running) != 1:
        found = (
            f"several members run here ({', '.join(running)})" if running else "no etcd runs here"
        )
        raise Refused(f"{found}: give --settings with a member's file or process id")
    return _of_process(running[0])


def _of_process(pid: str) -> Setup:
    folder = PROCESSES / pid
    if not folder.exists() or b"etcd" not in (folder / "comm").read_bytes():
        raise Refused(f"no etcd has the process id {pid}")
    words, pairs = (
        os.fsdecode((folder / name).read_bytes()).rstrip("\0").split("\0")
        for name in ("cmdline", "environ")
    )
    is_contained = not (folder / "root").samefile("/")
    root, working = (folder / "root").readlink(), (folder / "cwd").readlink()
    return Setup(
        "container" if is_contained else "service",
        f"process {pid}",
        words[1:],
        {name: text for name, _, text in (pair.partition("=") for pair in pairs)},
        folder.stat().st_uid,
        os.path.join("/", os.path.relpath(working, root)),
        {"/": str(folder / "root")} if is_contained else {},
    )


def _of_file(path: Path) -> Setup:
    with path.open(errors="replace") as file:
        text = file.read(FILE_BYTES_MAX)
    if re.search(r"""^[\s{]*["']?apiVersion\b""", text, re.MULTILINE):
        return _of_manifest(path, text)
    if re.search(r"^(\[Service\]|services:)", text, re.MULTILINE):
        raise Refused(f"{path} is a unit or a compose file: give the member's process id instead")
    if path != DEBIAN_SETTINGS and not re.search(r"^\s*(export +)?\w+=", text, re.MULTILINE):
        return Setup("service", str(path), [f"--config-file={path}"], working_directory=os.getcwd())
    try:
        variables = env_files.parse(text)
        flags = shlex.split(variables.get("DAEMON_ARGS", ""))
    except ValueError as error:
        raise Refused(f"{path}:{error}. Or give the member's process id") from None
    if path == DEBIAN_SETTINGS:  # its unit sets these
        variables.setdefault("ETCD_NAME", socket.gethostname())
        variables.setdefault("ETCD_DATA_DIR", "/var/lib/etcd/default")
    return Setup("service", str(path), flags, variables, working_directory=os.getcwd())


class _Named(msgspec.Struct, rename="camel"):
    """A variable, a volume or a mount."""

    name: str
    value: str = ""
    host_path: dict[str, str] = {}
    mount_path: str = ""
    sub_path: str = ""


class _Security(msgspec.Struct, rename="camel", frozen=True):
    run_as_user: int | None = None


class _Container(msgspec.Struct, rename="camel"):
    command: list[str] = []
    args: list[str] = []
    env: list[_Named] = []
    volume_mounts: list[_Named] = []
    working_dir: str = "/var/lib/etcd"
    security_context: _Security = _Security()


class _Spec(msgspec.Struct, rename="camel"):
    containers: list[_Container]
    volumes: list[_Named] = []
    security_context: _Security = _Security()


class _Pod(msgspec.Struct):
    spec: _Spec


def _of_manifest(path: Path, text: str) -> Setup:
    try:
        spec = msgspec.convert(yaml.safe_load(text), _Pod).spec
    except (yaml.YAMLError, msgspec.ValidationError) as error:
        raise Refused(f"{path} is not a pod's manifest: {error}") from None
    folders = {volume.name: volume.host_path.get("path", "") for volume in spec.volumes}
    for container in spec.containers:
        words = [*container.command, *container.args]
        if words and os.path.basename(words[0]) == "etcd" and "$(" not in "".join(words):
            mounts = {
                mount.mount_path: os.path.join(folders[mount.name], mount.sub_path)
                for mount in container.volume_mounts
                if folders.get(mount.name)
            }
            variables = {variable.name: variable.value for variable in container.env}
            users = (container.security_context.run_as_user, spec.security_context.run_as_user, 0)
            user = next(user for user in users if user is not None)
            return Setup(
                "pod", str(path), words[1:], variables, user, container.working_dir, mounts
            )
    raise Refused(f"{path} does not start etcd with fixed flags: give the member's process id")
