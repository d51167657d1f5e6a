"""Checks a member's settings and files as corum's first start would meet them. It only reads."""

from __future__ import annotations

import os
import pwd
import shlex
import shutil
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from corum import config as configuration
from corum.apps.doctor.findings import Finding, Severity
from corum.common.gotext import human_bytes
from corum.common.values import MIB
from corum.config import FLAGS, Config, ConfigError, commandline, images
from corum.config.aliases import ALIASES, IGNORED
from corum.daemon import tls
from corum.daemon.settings import data_dir_of
from corum.moving.setups import Setup

GROWTH: Final = 3
"""The converted database, with its index, takes up to about this many times the old file."""
LOG_BYTES: Final = 128 * MIB
V2_IN_V3: Final = "experimental-enable-v2v3"
_NAMED_BY: Final = ("flag-name", "environment-variable", "feature-gate", "key")


def finding(severity: Severity, topic: str, fact: str, meaning: str, *steps: str) -> Finding:
    return Finding(severity, topic, "", fact, meaning, steps)


def read_settings(setup: Setup) -> tuple[Config | None, list[Finding]]:
    """Return the settings with this machine's paths, if corum can read them, and their faults."""
    flags, unknown = _known_flags(setup.flags)
    refused = [f"corum does not know --{name}" for name in unknown]
    variables = {name: text for name, text in setup.variables.items() if name != images.ROOT}
    for name in filter(variables.get, ("ETCD_CONFIG_FILE", images.PASSWORD_FILE)):
        variables[name] = setup.on_host(variables[name])
    config = None
    try:
        if file := commandline.read(flags).values.get("config-file"):
            flags.append(f"--config-file={setup.on_host(file)}")
        config = configuration.parse(flags, variables)
    except ConfigError as error:
        refused.append(error.text)
    except (configuration.HelpWanted, configuration.VersionWanted):
        refused.append("these flags start no member")
    meaning = "Corum would not start. Correct the settings."
    found = [finding("critical", "settings", fact, meaning) for fact in refused]
    if config is None:
        return None, found
    for name in (flag.replace("-", "_") for flag in FLAGS if flag.endswith(("-file", "-dir"))):
        if path := getattr(config, name):
            setattr(config, name, setup.on_host(path))
    return config, [*found, *_without_effect(config), *_certificates(config)]


def _known_flags(words: list[str]) -> tuple[list[str], list[str]]:
    """Take out the unknown flags with their values, so that all of them can be named."""
    known: list[str] = []
    unknown: list[str] = []
    is_known = True
    for word in words:
        name = word.lstrip("-").partition("=")[0]
        if word.startswith("-") and name[:1].isalpha():
            is_known = name in IGNORED or commandline.kind_of(name) is not None
            unknown += [name] * (not is_known)
        known += [word] * is_known
    return known, unknown


def _without_effect(config: Config) -> Iterator[Finding]:
    warnings = [fields for level, _, fields in config.notes if level == "warn"]
    names = {str(fields[key]) for fields in warnings for key in _NAMED_BY if key in fields}
    if ignored := sorted(names - {name for name, old in ALIASES.items() if old.replaced_by}):
        meaning = "Corum starts with these settings, and they have no effect."
        yield finding("note", "settings", f"corum ignores {', '.join(ignored)}", meaning)
    if V2_IN_V3 in names:
        meaning = "Corum's v2 API would not show the keys that etcd has stored as v3 keys."
        yield finding("critical", "settings", f"--{V2_IN_V3} is set", meaning)
    if config.force_new_cluster:
        meaning = "The next start would leave the cluster. Remove the setting."
        yield finding("critical", "settings", "--force-new-cluster is set", meaning)


def _certificates(config: Config) -> list[Finding]:
    found: list[Finding] = []

    def note(level: str, message: str, /, **_: object) -> None:
        if level == "warn":
            found.append(finding("note", "TLS", message, "Corum starts, and logs this."))

    with TemporaryDirectory() as scratch:  # for the certificates of --auto-tls
        try:
            tls.prepare(config, scratch, note)
        except (tls.TlsError, OSError) as error:
            meaning = "Corum would not start. If only this user cannot read the file, use sudo."
            found.append(finding("critical", "TLS", str(error), meaning))
    return found


def check_files(setup: Setup, config: Config) -> Iterator[Finding]:
    """Raises OSError."""
    data = data_dir_of(config)
    if not data.has_wal() or not (data.bbolt.exists() or data.backend.exists()):
        meaning = "Corum would start empty. If the member has other flags, name its process id."
        fact = f"{data.path} has no member's data"
        yield finding("critical", "data", fact, meaning, "corum doctor --move --settings PID")
        return
    if data.has_other_database():
        needed = GROWTH * data.bbolt.stat().st_size + LOG_BYTES
        if (free := shutil.disk_usage(data.snap).free) < needed:
            fact = f"{data.path} has {human_bytes(free)} free, and needs {human_bytes(needed)}"
            meaning = "The first start converts the database, and keeps the old file."
            yield finding("critical", "space", fact, meaning, "# Free space, or defragment.")
    user = data.member.stat().st_uid if setup.user_id is None else setup.user_id
    paths = (data.member, data.snap, data.wal, *data.snap.glob("db*"), *data.wal.glob("*.wal"))
    if user and (foreign := next((path for path in paths if not _may_write(user, path)), None)):
        fact = f"the member's user {user} cannot write {foreign}"
        chown = f"chown -R {user} {shlex.quote(str(data.member))} {shlex.quote(str(data.wal))}"
        yield finding("critical", "owners", fact, "Corum would not start.", chown)
    if setup.kind == "service" and (name := _user_name(user)) != "etcd":
        meaning = "The unit of corum's Debian package runs as etcd. Keep your own unit."
        yield finding("note", "owners", f"the member runs as the user {name}", meaning)


def _may_write(user: int, path: Path) -> bool:
    """A file that its group may write counts, as on a volume with Kubernetes' fsGroup."""
    found = os.stat(path)
    return found.st_uid == user or bool(found.st_mode & 0o022)


def _user_name(user: int) -> str:
    try:
        return pwd.getpwuid(user).pw_name
    except KeyError:
        return str(user)
