"""Tests that run only on Windows, or under Wine with tools/wine.py.

CORUM_TEST_ZIP names the zip's unpacked folder. tests.txt lists all that runs there.
"""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from support import servers
from support.systems import IS_WINDOWS

collect_ignore_glob = [] if IS_WINDOWS else ["test_*.py"]


@pytest.fixture(scope="session")
def unpacked() -> Path:
    return Path(os.environ["CORUM_TEST_ZIP"])


@pytest.fixture(scope="session")
def etcd(unpacked: Path) -> servers.Program:
    return servers.Program("zip", (str(unpacked / "etcd.exe"),))


@pytest.fixture
def server(etcd: servers.Program, tmp_path: Path) -> Iterator[servers.Server]:
    with servers.running(etcd, tmp_path / "größe 大") as started:
        yield started
