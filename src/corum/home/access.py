"""Gives programs a user, a role and a certificate, and takes them away."""

from __future__ import annotations

import os
import stat
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Literal

from corum import errors
from corum.client.requests import key_range
from corum.common.files import make_directories, replacing
from corum.common.values import value
from corum.home import certificates, contents, keys
from corum.home.layout import Refused, lines_of
from corum.home.manager import Manager
from corum.home.roster import NAME, Issued, Program, Roster, Secrets


@value
class Permissions:
    prefixes: Mapping[str, Literal["read", "readwrite"]]
    is_admin: bool = False


def add(
    manager: Manager, name: str, permissions: Permissions | None, until_s: float, output: Path
) -> str:
    """Write a new certificate for a program, and return its user.

    Without `permissions`, the program must exist and keeps its own. Its earlier certificates stay
    valid.
    """
    if not NAME.fullmatch(name) or name == "root" or name.startswith("corum-"):
        raise Refused(
            f"{name!r} cannot name a program: use up to 40 letters, digits and . _ -, but neither "
            "root nor corum-…"
        )
    auth = manager.client.auth
    manager.roster()
    users, roles = set(auth.users()), set(auth.roles())

    def enrol(roster: Roster, _: Secrets) -> str:
        program = roster.programs.setdefault(name, Program("", 0, []))
        if program.issued and program.user not in users:  # someone has deleted it with etcdctl
            _end(roster, program)
        if permissions is None and not program.issued:
            raise Refused(f"say what {name} may do, with --prefix, --read-prefix or --admin")
        if not program.user:
            program.lives += 1
            program.user = name if program.lives == 1 else f"{name}@{program.lives}"
            if program.user in users | roles:
                raise Refused(f"a user or role {program.user} exists: delete it, or choose a name")
        make_directories(output)
        return program.user

    user, key = manager.change(enrol), keys.new_key()
    if permissions is not None:
        _grant(manager, user, permissions)

    def issue(roster: Roster, secrets: Secrets) -> dict[str, str]:
        trust, program = roster.trust["clients"], roster.programs[name]
        if program.user != user:
            raise Refused(f"{name} was removed meanwhile")
        chain = secrets.authority(trust.newest).issue(user, keys.public_of(key), until_s)
        serial, authority = certificates.first_of(chain).serial_number, trust.newest
        issued = Issued(serial, certificates.expiry_s(chain), certificates.fingerprint(authority))
        earlier = [one for one in program.issued if one.matters(secrets, time.time())]
        program.issued = [*earlier, issued]
        return {"ca.crt": "".join(trust.trusted), "client.key": key, "client.crt": chain}

    for file, text in manager.change(issue).items():
        _write(output / file, text.encode())
    variables = {
        "ETCDCTL_ENDPOINTS": ",".join(_endpoints(manager.roster())),
        "ETCDCTL_CACERT": str(output / "ca.crt"),
        "ETCDCTL_CERT": str(output / "client.crt"),
        "ETCDCTL_KEY": str(output / "client.key"),
    }
    _write(output / "env", lines_of(variables))
    return user


def _write(path: Path, content: bytes) -> None:
    """Keep the owner and mode of an earlier file, so that the program can still read it."""
    with replacing(path) as file:
        with suppress(FileNotFoundError, PermissionError):
            old = path.lstat()
            if stat.S_ISREG(old.st_mode):
                os.fchown(file.fileno(), old.st_uid, old.st_gid)
                os.fchmod(file.fileno(), stat.S_IMODE(old.st_mode))
        file.write(content)


def _endpoints(roster: Roster) -> list[str]:
    """Include the voters that have joined a moment ago, and do not vote yet."""
    joining = [m.place for m in roster.machines if not m.has_voted and not m.place.is_replica]
    return [*contents.endpoints(roster), *(place.client_url for place in joining)]


def _grant(manager: Manager, user: str, permissions: Permissions) -> None:
    """Give the user exactly these permissions, through the role of the same name."""
    auth = manager.client.auth
    with suppress(errors.ROLE_ALREADY_EXIST):
        auth.add_role(user)
    for prefix, access in permissions.prefixes.items():
        auth.permit(user, access, prefix, prefix=True)
    wanted = {
        key_range(prefix, None, prefix=True, from_key=False) for prefix in permissions.prefixes
    }
    for _, key, end in auth.permissions_of(user):
        if (key, end) not in wanted:
            auth.forbid(user, key, end or None)
    manager.add_user(user, user)
    if permissions.is_admin:
        auth.grant_role(user, "root")
    elif "root" in auth.roles_of(user):
        auth.revoke_role(user, "root")


def remove(manager: Manager, name: str) -> None:
    """Delete a program's user, which also affects its open connections, and revoke its logins."""
    program = manager.roster().programs.get(name)
    if program is None:
        raise Refused(f"no program is called {name}: see `corum access list`")
    if program.user:
        manager.delete_user(program.user)
        manager.change(lambda roster, _: _end(roster, roster.programs[name]))


def _end(roster: Roster, program: Program) -> None:
    roster.revoked += program.issued
    program.user, program.issued = "", []


@value
class Entry:
    name: str
    user: str
    permissions: list[str]
    expires_s: list[float]
    """The ends of its certificates whose authority is still trusted, the newest last."""


def entries(manager: Manager) -> list[Entry]:
    roster, auth = manager.roster(), manager.client.auth
    trusted = set(map(certificates.fingerprint, roster.trust["clients"].trusted))
    found: list[Entry] = []
    for name, program in sorted(roster.programs.items()):
        if program.user:
            permissions: list[str] = []
            with suppress(errors.USER_NOT_FOUND):
                for role in auth.roles_of(program.user):
                    permitted = [] if role == "root" else auth.permissions_of(role)
                    permissions += ["admin"] * (role == "root")
                    permissions += [f"{how} {_shown(key)}" for how, key, _ in permitted]
            ends_s = [one.expires_s for one in program.issued if one.authority in trusted]
            found.append(Entry(name, program.user, permissions, ends_s))
    return found


def _shown(key: bytes) -> str:
    return "all keys" if key in (b"", b"\0") else key.decode(errors="backslashreplace")
