"""A home of an earlier release serves, and its backup recovers it. Never regenerate the archives.

Each holds the home `m1`, its `store`, and the files of the program `app`, whose keys protect
nothing else. The home names its store as /proc/self/cwd/store, so it works in any folder.
`339446c-two-sites` has the homes `m1` and `m2`, and their bucket's files in `s3`.
"""

import json
import shutil
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest

import corum
from corum.client import errors
from corum.common.hardware import hardware_id
from support import buckets
from support.homes import Machines, ok, run
from support.waiting import WAIT_S, until

pytestmark = [pytest.mark.process, pytest.mark.slow]
PORT = 9379
"""Below the ports of the other tests."""
STORE = ("--store", "store", "--key-file", "backup.key")


@pytest.fixture
def machines(sample: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Machines]:
    with tarfile.open(Path(__file__).with_name(f"{sample}.tar.gz")) as archive:
        archive.extractall(tmp_path, filter="tar")
    monkeypatch.chdir(tmp_path)
    shutil.copy("m1/backup.key", "backup.key")
    with Machines(tmp_path) as made:
        made.ports["m1"] = PORT
        yield made


@pytest.mark.parametrize(
    ("sample", "name", "is_lost"),
    [
        ("3d75fce-home", "127.0.0.1", False),
        pytest.param("3d75fce-home", "127.0.0.1", True, marks=pytest.mark.long),
        ("roster-format-2", "etcd.example.org", False),
    ],
)
def test_the_program_finds_its_keys_and_the_backup_goes_on(
    machines: Machines, name: str, is_lost: bool
) -> None:
    if is_lost:
        shutil.rmtree("m1")
        ok("recover", *machines.place("m1"), *machines.at("m1"), *STORE, "--yes")
    machines.start("m1")
    machines.settle("m1")
    tls = corum.Tls(
        ca_file="app/ca.crt",
        cert_file="app/client.crt",
        key_file="app/client.key",
        server_name=name,
    )
    with corum.Client(machines.url("m1"), tls=tls) as app:
        assert [app.get_text(key) for key in ("/app/early", "/app/late")] == ["1", "2"]
        with pytest.raises(errors.ClientError, match="permission denied"):
            app.put("/other", "3")

        def is_backed_up() -> bool:
            app.put("/app/new", "3")
            return "/app/new" in run("history", "/app/", *STORE).output

        until(
            is_backed_up,
            complaint=lambda: machines.log("m1")[-3_000:],
            timeout_s=2 * WAIT_S,
            every_s=0.5,
        )
    assert "/app/" in ok("access", "list", *machines.at("m1"))
    ok("backup", "verify", *STORE[1:])


@pytest.mark.parametrize("sample", ["339446c-two-sites"])
def test_a_home_gets_the_write_that_only_the_other_home_and_their_witness_took(
    machines: Machines, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def keys_at(name: str) -> list[str | None]:
        machines.start(name)
        machines.settle(name)
        with machines.client(name) as client:
            return [client.get_text(key) for key in ("/app/early", "/app/late")]

    for note in tmp_path.glob("m?/witness/*.note"):  # or this machine would count as a clone
        note.write_text(json.dumps(json.loads(note.read_text()) | {"hardware": hardware_id()}))
    machines.ports |= {"m1": PORT + 10, "m2": PORT + 20}
    with buckets.serving(tmp_path / "s3", port=PORT + 30) as bucket:
        assert keys_at("m1") == keys_at("m2") == ["1", "2"]
        for name, text in bucket.environment.items():
            monkeypatch.setenv(name, text)
        ok("backup", "verify", *machines.at("m1"))
