"""The steps that the operating pages give in prose, on a cluster of `corum init`."""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from corum.client.errors import ClientError
from support.homes import Machines, run
from support.scripts import printed
from support.waiting import until

from .test_operating import FOLDER, TIMEOUT_S

pytestmark = [pytest.mark.long, pytest.mark.process, pytest.mark.timeout(TIMEOUT_S)]
ALL = ("m1", "m2", "m3")
FAILS_COMPILED, FAILS_ALWAYS = 665, 666
BUGS = f"""
import os
from corum.server.writes.apply import Applier

grant = Applier.lease_grant
failing = [{FAILS_ALWAYS}] + [{FAILS_COMPILED}] * ("CORUM_INTERPRETED" not in os.environ)

def broken(applier, request):
    if request.ID in failing:
        raise ZeroDivisionError("nobody thought of this")
    return grant(applier, request)

Applier.lease_grant = broken
"""


@pytest.fixture
def machines(tmp_path: Path) -> Iterator[Machines]:
    """Three voters, which exit when they grant one of two leases."""
    (tmp_path / "sitecustomize.py").write_text(BUGS)
    with Machines(tmp_path, {"PYTHONPATH": str(tmp_path)}) as made:
        made.found("m1")
        for name in ALL[1:]:
            made.add(name)
        made.settle(*ALL)
        yield made


def quoted(page: str, start: str) -> list[str]:
    return re.findall(rf"`({start}[^`]*)`", (FOLDER / page).read_text())


def restart(machines: Machines, *names: str, add: str = "", remove: str = "") -> None:
    for name in names:
        file = Path(machines.home(name).file("etcd.env"))
        file.write_text(f"{file.read_text().replace(remove, '')}{add}\n")
        machines.kill(name)
        machines.start(name)


def meet_bug(machines: Machines, lease: int) -> str:
    """Return the entry's name, once a majority has failed on it. The rest may never get so far."""
    seen = {name: len(machines.log(name)) for name in ALL}
    with machines.client("m1") as client, contextlib.suppress(ClientError):
        client.lease(3_600, lease_id=lease)

    def named() -> list[str]:
        logs = (machines.log(name)[seen[name] :] for name in ALL)
        return [found[1] for log in logs if (found := re.search(r"skip-entry=(\S+)", log))]

    until(lambda: len(named()) > 1, every_s=0.5)
    [entry] = set(named())
    return entry


def test_members_get_past_entries_that_they_cannot_apply(machines: Machines) -> None:
    [interpreted] = quoted("failed-entries.md", "CORUM_")
    meet_bug(machines, FAILS_COMPILED)
    restart(machines, *ALL, add=interpreted)
    machines.settle(*ALL)

    entry = meet_bug(machines, FAILS_ALWAYS)
    [example] = quoted("failed-entries.md", "ETCD_")
    skip = f"{example.partition('=')[0]}={entry}"
    restart(machines, *ALL, add=skip)
    machines.settle(*ALL)
    assert "tolerates 1 failure" in run("doctor", *machines.at("m1")).output

    restart(machines, *ALL, remove=skip)
    machines.settle(*ALL)
    machines.add("m4")
    machines.settle("m4")
    for name in (*ALL, "m4"):
        with machines.client(name) as client:
            assert {FAILS_COMPILED, FAILS_ALWAYS} & set(client.leases()) == {FAILS_COMPILED}


def test_the_version_is_lowered(machines: Machines, tmp_path: Path) -> None:
    def as_root(command: str) -> str:
        return printed(f"set -ae; . m1/client.env; {command}", tmp_path)

    def versions(kind: str) -> set[str]:
        curl = "curl -sf --cacert $ETCDCTL_CACERT --cert $ETCDCTL_CERT --key $ETCDCTL_KEY"
        answers = (as_root(f"{curl} {machines.url(name)}/version") for name in ALL)
        return {json.loads(answer)[kind][:3] for answer in answers}

    validate, enable, cancel = quoted("upgrade.md", "etcdctl ")
    for command, version in ((validate, "3.7"), (enable, "3.6"), (cancel, "3.7"), (enable, "3.6")):
        as_root(command)
        until(lambda version=version: versions("etcdcluster") == {version}, every_s=0.5)
    [setting] = quoted("upgrade.md", "ETCD_EMULATE_VERSION=")
    for name in ALL:
        restart(machines, name, add=setting)
        machines.settle(*ALL)
    assert versions("etcdserver") == {"3.6"}
