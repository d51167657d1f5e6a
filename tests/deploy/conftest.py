"""Fixtures for the chart's tests on a real kube-apiserver."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from support import servers
from support.kubernetes import ApiServer, api_server


@pytest.fixture
def api(tmp_path: Path, our_program: servers.Program) -> Iterator[ApiServer]:
    with api_server(tmp_path, our_program) as server:
        yield server
