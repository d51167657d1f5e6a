"""Checks that every kind of installation of corum must pass."""

import re
import subprocess
from collections.abc import Sequence
from pathlib import Path

from support import servers

CLIENT_PROGRAM = """
import corum

with corum.Member() as member, corum.Client(member.endpoint) as client:
    client.put("greeting", "hello")
    print(client.get("greeting").value.decode(), corum.__file__)
"""
PLUGIN_TEST = """
def test_plugin(etcd_client):
    etcd_client.put("k", "v")
    assert etcd_client.get("k").value == b"v"
"""


def output(words: Sequence[str | Path], folder: Path) -> str:
    """The output of a command that must succeed, run in `folder`."""
    done = subprocess.run(
        [str(word) for word in words],
        cwd=folder,
        env=servers.plain_environment(),
        capture_output=True,
        text=True,
        timeout=100,
        check=False,
    )
    assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
    return done.stdout


def check(commands: Path, folder: Path) -> None:
    """The daemon, the commands, a client program, the pytest plugin and the console work.

    `commands` is the folder with the commands and `python`; pytest is installed there.
    """
    folder.mkdir()
    program = servers.Program("installed", (str(commands / "etcd"),))
    with servers.running(program, folder / "server") as server:
        endpoint = f"--endpoints={server.endpoint}"
        assert output((commands / "etcdctl", endpoint, "put", "k", "v"), folder) == "OK\n"
        assert output((commands / "etcdctl", endpoint, "get", "k"), folder) == "k\nv\n"
        output((commands / "etcdctl", endpoint, "snapshot", "save", "copy.db"), folder)
        output((commands / "etcdutl", "snapshot", "status", "copy.db"), folder)
        assert "doctor" in output((commands / "corum", "--help"), folder)
        _check_console(server)
    printed = output((commands / "python", "-c", CLIENT_PROGRAM), folder)
    assert printed.startswith("hello ")
    assert Path(printed.split()[1]).is_relative_to(commands.parent), "another installation"
    (folder / "pytest.ini").touch()  # or pytest takes the settings of some folder above
    (folder / "test_plugin.py").write_text(PLUGIN_TEST)
    assert "1 passed" in output((commands / "python", "-m", "pytest", "-q"), folder)


def _check_console(server: servers.Server) -> None:
    """The page is there, and so are all scripts and pictures that it names."""
    status, page = server.http("GET", "/console/")
    assert status == 200
    named = re.findall(r'(?:src|href)="([^":#]+)"', page.decode())
    assert named
    for name in named:
        assert server.http("GET", f"/console/{name}")[0] == 200, name
