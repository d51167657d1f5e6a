"""`--check`: says what each set-up command would change with `--if-needed`. Nothing here writes.

Each function takes the options of its command, and yields the changes in words that follow "Would".
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

if TYPE_CHECKING:
    from corum.home.admin.roster_client import Manager
    from corum.home.files.layout import Home


def _managing(home: Home) -> AbstractContextManager[Manager]:
    from corum.home.admin.roster_client import manager_of

    return manager_of(home, partial(click.echo, err=True))


def init(home: Home, address: str, name: str | None, port: int, **_: object) -> Iterator[str]:
    from corum.home.founding import init_and_join, setting_up
    from corum.home.trust.roster import Place

    if setting_up.is_complete(home):
        place = Place.checked(name or setting_up.own_place(home).name, address, port)
        setting_up.require_as_asked(home, place, {}, None, (), has_source=False)
        yield from join(home)
    else:
        init_and_join.require_unused(home)
        yield f"create a cluster at {Place.checked(name, address, port).client_url}"


def join(home: Home, **_: object) -> Iterator[str]:
    from corum.home.files.service import Service
    from corum.home.founding import setting_up

    if not setting_up.is_complete(home):
        yield "join the cluster"
    elif setting_up.is_stopped(Service(home)):
        yield "enable and start the service corum"


def invite(
    home: Home,
    address: str,
    name: str | None,
    port: int,
    replica: bool,
    tiebreaker: bool | None,
    **_: object,
) -> Iterator[str]:
    from corum.home.admin import reconfiguring
    from corum.home.trust.roster import Place

    place = Place.checked(name, address, port, is_replica=replica)
    with _managing(home) as manager:
        if not name:
            place = reconfiguring.named_as_before(manager, place)
        if not reconfiguring.runs_at(manager, place):
            yield f"invite {place.name}"
        if tiebreaker not in (None, place.name in manager.repeat(manager.roster).tiebreakers):
            yield f"make {place.name} {'a tiebreaker' if tiebreaker else 'an ordinary voter'}"


def remove_member(home: Home, name: str, **_: object) -> Iterator[str]:
    from corum.home.admin import reconfiguring

    with _managing(home) as manager:
        if not reconfiguring.is_gone(manager, name):
            yield f"remove the machine {name}"


def use_store(home: Home, store: str, keep_key: bool, **_: object) -> Iterator[str]:
    from corum.home.admin import reconfiguring

    with _managing(home) as manager:
        if reconfiguring.is_other_store(manager, store):
            key = "the same" if keep_key and reconfiguring.has_key(manager) else "a new"
            yield f"keep the backup in {store}, with {key} key"
        elif not reconfiguring.has_store(manager, store):
            yield "replace the store's variables"


def add_witness(home: Home, **_: object) -> Iterator[str]:
    from corum.home.witnessing.commands import listed_witnesses

    with _managing(home) as manager:
        if all(member.is_learner for member in manager.repeat(partial(listed_witnesses, manager))):
            yield "let the backup's bucket vote"


def remove_witness(home: Home, **_: object) -> Iterator[str]:
    from corum.home.witnessing.commands import listed_witnesses

    with _managing(home) as manager:
        if manager.repeat(lambda: manager.roster().witness or listed_witnesses(manager)):
            yield "remove the witness"


def names(
    home: Home, added: tuple[str, ...], removed: tuple[str, ...], **_: object
) -> Iterator[str]:
    from corum.home.trust.roster import checked_host

    with _managing(home) as manager:
        before = set(manager.repeat(manager.roster).names)
    after = before - set(map(checked_host, removed)) | set(map(checked_host, added))
    for name in sorted(before ^ after):
        yield f"{'add' if name in after else 'remove'} the name {name}"


def add_access(
    home: Home,
    name: str,
    prefix: tuple[str, ...],
    read_prefix: tuple[str, ...],
    admin: bool,
    days: int,
    output: Path | None,
    common_name: str | None,
    within: int,
) -> Iterator[str]:
    from corum.home.admin import access
    from corum.home.trust.certificates import DAY_S

    permissions = access.Permissions.of(prefix, read_prefix, admin)
    folder, until_s = Path(os.path.abspath(output or name)), time.time() + days * DAY_S
    with _managing(home) as manager:
        if not manager.repeat(partial(access.is_enrolled, manager, name, permissions, common_name)):
            yield f"set the user and the permissions of {name}"
        if common_name is None or output is not None:
            find = partial(access.outdated_files, manager, name, folder, until_s, within * DAY_S)
            for file in manager.repeat(find):
                yield f"write {folder / file}"


def remove_access(
    home: Home, name: str, expiring: bool, within: int, keep: Path | None
) -> Iterator[str]:
    from corum.home.admin import access
    from corum.home.trust.certificates import DAY_S

    with _managing(home) as manager:
        if not manager.repeat(partial(access.has_access, manager, name)):
            return
        if not expiring:
            yield f"end the access of {name}"
        elif found := manager.repeat(partial(access.expiring, manager, name, within * DAY_S, keep)):
            yield f"revoke {len(found)} of the certificates of {name}"
