"""An encrypted store on a real S3 server."""

import os
import random
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest

from corum import Client
from corum.apps.backup import points
from corum.apps.backup.errors import StoreUnavailable
from corum.apps.backup.log import Log, log_name
from corum.apps.backup.stores import open_store
from corum.common.values import MIB
from support.backups import agent_thread, cluster_keys, command, restore, wait_saved
from support.servers import Server, free_port
from support.tools import need
from support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.slow, pytest.mark.compat]

USER, SECRET, STORE, KEY = "tester", "test-secret", "s3://bucket/etcd/main", b"k" * 32


@pytest.fixture
def address(monkeypatch: pytest.MonkeyPatch) -> str:
    """Name endpoint and credentials, so that the library looks for them nowhere else."""
    address = f"127.0.0.1:{free_port()}"
    for name in list(os.environ):
        if name.startswith("AWS_") or name.lower().endswith("_proxy"):
            monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://{address}")
    monkeypatch.setenv("AWS_REGION", "us-east-1")
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", USER)
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", SECRET)
    return address


@contextmanager
def minio(folder: Path, address: str) -> Iterator[None]:
    def is_ready() -> bool:
        with suppress(StoreUnavailable):
            return not list(open_store(STORE).names("nothing"))
        return False

    (folder / "s3/bucket").mkdir(parents=True, exist_ok=True)
    environment = {"MINIO_ROOT_USER": USER, "MINIO_ROOT_PASSWORD": SECRET, "HOME": str(folder)}
    environment |= {"MINIO_UPDATE": "off", "MINIO_BROWSER": "off"}
    words = [need("minio"), "server", "--quiet", "--address", address, folder / "s3"]
    with subprocess.Popen(words, env=environment) as process:
        try:
            until(is_ready)
            yield
        finally:
            process.kill()


def test_a_backup_in_s3_survives_an_outage(
    server: Server, client: Client, address: str, tmp_path: Path
) -> None:
    for number in range(7):  # several parts
        client.put(f"large{number}", random.Random(number).randbytes(MIB))
    (tmp_path / "key").write_bytes(KEY)
    log, verify = Log(open_store(STORE), KEY), ("backup", "verify", STORE)
    with ExitStack() as s3:
        s3.enter_context(minio(tmp_path, address))
        with agent_thread(log, server.endpoint) as agent:
            s3.close()
            client.put("meanwhile", "")
            until(lambda: agent.metrics.errors.value)
            s3.enter_context(minio(tmp_path, address))
            wait_saved(log, client)
        assert len(points.spans(log)) == 1
        assert restore(log)[0] == cluster_keys(client)
        assert not log.store.create(log_name(1), [b"a second agent"])
        assert "is encrypted" in command(*verify, status=1).output
        assert "NoSuchBucket" in command("backup", "list", "s3://typo", status=1).output
        command(*verify, "--key-file", tmp_path / "key")
        log.store.delete([log_name(2)])
        log.store.write(log_name(1), [])
        report = command(*verify, "--key-file", tmp_path / "key", status=1).output
        assert f"{log_name(2)} is missing" in report
        assert f"{log_name(1)} is damaged" in report
