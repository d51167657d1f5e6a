"""`corum settings` on running homes. No service manager restarts their members."""

import json
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from corum import errors
from corum.client.errors import ClientError
from corum.operations.home.files import layout
from corum.operations.home.settings import rollout, trial
from support.homes import CORUM, Machines, ok, refused, run
from support.releases import last_command
from support.waiting import WAIT_S, until

pytestmark = [pytest.mark.process, pytest.mark.slow, pytest.mark.timeout(600)]
EXITS = "666"
NEVER_SERVES = "667"
BUGS = f"""
import os, sys

if os.environ.get("ETCD_MAX_TXN_OPS") == "{EXITS}" and os.path.basename(sys.argv[0]) == "etcd":
    from corum.member.daemon import runtime
    runtime.Runtime = None
if os.environ.get("ETCD_MAX_TXN_OPS") == "{NEVER_SERVES}":
    from corum.member.server.services.kv import KvService
    KvService.get = KvService.range = lambda *_, **__: None
if "steward" in sys.orig_argv:
    from corum.operations.home.settings import agent
    agent.SERVE_S = float(os.environ.get("SERVE_S", agent.SERVE_S))
"""


@pytest.fixture
def machines(tmp_path: Path) -> Iterator[Machines]:
    (tmp_path / "sitecustomize.py").write_text(BUGS)
    with Machines(tmp_path, {"PYTHONPATH": str(tmp_path)}) as made:
        yield made


def settle(machines: Machines, *names: str) -> None:
    machines.settle(*names)
    until(lambda: shown(machines)["machines"].keys() >= set(names), tolerating=(AssertionError,))


def shown(machines: Machines) -> dict[str, dict]:
    return json.loads(ok("settings", "show", "--json", *machines.at("m1")))


def running(machines: Machines, flag: str) -> dict[str, str | None]:
    return {name: one["running"].get(flag) for name, one in shown(machines)["machines"].items()}


def append(machines: Machines, name: str, text: str) -> bytes:
    home = machines.home(name)
    content = (home.read(layout.SETTINGS) or b"") + text.encode()
    home.write(layout.SETTINGS, content)
    return content


def test_a_member_that_does_not_start_returns_to_its_former_settings(machines: Machines) -> None:
    ok("init", *machines.place("m1"), *machines.at("m1"))
    before = append(machines, "m1", "# ours\nETCD_MAX_TXN_OPS=200 # for the shop\n")
    machines.start("m1")
    settle(machines, "m1")
    change = "settings", "set", f"max-txn-ops={EXITS}", *machines.at("m1")
    checked = run(*change, "--check")
    assert checked.stdout == f"Would restart m1 with max-txn-ops={EXITS}.\n"
    assert "does not serve while one restarts" in checked.stderr
    older = "settings", "set", "emulate-version=3.6", "--yes", *machines.at("m1")
    assert "downgrade enable 3.6.0" in refused(*older)
    assert "does not serve while one restarts" in refused(*change, text="n\n")
    assert "m1 has returned to its former settings" in refused(*change, "--yes")
    assert machines.home("m1").read(layout.SETTINGS) == before
    assert machines.processes["m1"].poll() is None
    with machines.client("m1") as client:
        until(lambda: client.put("key", "value"), tolerating=(ClientError,))


@pytest.mark.long
def test_a_member_that_does_not_serve_returns_to_its_former_settings(tmp_path: Path) -> None:
    (tmp_path / "sitecustomize.py").write_text(BUGS)
    # Compiled modules would not call the patched methods.
    variables = {"PYTHONPATH": str(tmp_path), "SERVE_S": "3", "CORUM_INTERPRETED": "1"}
    with Machines(tmp_path, variables) as machines:
        machines.found("m1")
        settle(machines, "m1")
        change = "settings", "set", f"max-txn-ops={NEVER_SERVES}", "--yes", *machines.at("m1")
        assert "its member has not served within" in refused(*change)
        assert running(machines, "max-txn-ops") == {"m1": None}


@pytest.mark.long
def test_the_quota_of_a_full_cluster_can_be_raised(machines: Machines) -> None:
    ok("init", *machines.place("m1"), *machines.at("m1"))
    append(machines, "m1", "ETCD_QUOTA_BACKEND_BYTES=4000000\n")
    machines.start("m1")
    machines.add("r1", "--replica")
    settle(machines, "m1", "r1")
    with machines.client("m1") as client:
        with pytest.raises(errors.NO_SPACE):  # noqa: PT012
            for number in range(100):
                client.put(f"large/{number}", bytes(200_000))
        until(client.alarms)
        roles = client.auth.roles()
        output = ok("settings", "unset", "quota-backend-bytes", "--yes", *machines.at("m1"))
        assert output == "r1: restarted, healthy\nm1: restarted, healthy\n"
        until(lambda: client.put("key", "value"), tolerating=(ClientError,))
        assert client.auth.roles() == roles
    assert running(machines, "quota-backend-bytes") == {"m1": None, "r1": None}


@pytest.mark.long
def test_a_machine_of_the_last_release_makes_the_command_refuse(machines: Machines) -> None:
    machines.found("m1")
    ok("join", "-", *machines.at("r1"), text=machines.invite("r1", "--replica"))
    machines.start("r1", last_command("corum"))
    machines.settle("r1")
    settle(machines, "m1")
    output = refused("settings", "set", "max-txn-ops=256", "--yes", *machines.at("m1"))
    assert "r1 cannot take settings: it runs an earlier release" in output
    assert running(machines, "max-txn-ops") == {"m1": None}


@pytest.mark.long
def test_a_cluster_is_changed_despite_interruptions(
    machines: Machines, patch_io: pytest.MonkeyPatch
) -> None:
    everyone = "m1", "m2", "m3"
    machines.found("m1")
    machines.add("m2")
    machines.add("m3")
    settle(machines, *everyone)
    change = "settings", "set", "max-txn-ops=256", *map(str, machines.at("m2"))

    append(machines, "m3", "ETCD_MAX_TXN_OPS=256\n")
    until(lambda: "m3 has not restarted yet: 256" in ok("settings", "show", *machines.at("m1")))
    with subprocess.Popen([CORUM, *change]) as command:
        until(lambda: machines.home("m3").has(trial.FILE), timeout_s=2 * WAIT_S)
        with machines.client("m1") as client:
            assert client.get(rollout.LOCK)
        command.send_signal(signal.SIGKILL)
    assert json.loads(ok(*change, "--json"))["restarted"] == ["m2", "m1"]
    assert running(machines, "max-txn-ops") == dict.fromkeys(everyone, "256")
    assert json.loads(ok(*change, "--json")) == {"changed": False, "restarted": []}

    machines.kill("m3")
    patch_io.setattr(rollout.Manager.repeat, "__defaults__", (5,))
    unset = "settings", "unset", "max-txn-ops", *machines.at("m1")
    assert "m3 does not serve; 1 of 3 voters would be left" in refused(*unset)
    assert "cannot spare" in refused(*unset, "--check")
    assert running(machines, "max-txn-ops") == {"m1": "256", "m2": "256"}
