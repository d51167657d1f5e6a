"""One embedded member for all recipes; every test has a name of its own below which it works.

With `--long` all tests run against the newest Go etcd as well. Go etcd 3.5.1 can panic when a
read-only transaction is cancelled (etcd issue 14110), and these tests cancel calls at every step.
"""

import re
from collections.abc import Iterator

import pytest

import corum
from support import servers


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "endpoint" in metafunc.fixturenames and metafunc.config.getoption("--long"):
        go = pytest.param("go", marks=pytest.mark.long)
        metafunc.parametrize("endpoint", ["ours", go], indirect=True, scope="session")


@pytest.fixture(scope="session")
def endpoint(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[str]:
    if getattr(request, "param", "ours") == "ours":
        with corum.Member() as member:
            yield member.endpoint
        return
    program = servers.go_newest()
    if program is None:
        pytest.skip("the newest Go etcd is not built")
    with servers.running(program, tmp_path_factory.mktemp("recipes")) as server:
        yield server.endpoint


@pytest.fixture
def client(endpoint: str) -> Iterator[corum.Client]:
    with corum.Client(endpoint, timeout_s=20) as client:
        yield client


@pytest.fixture
def name(request: pytest.FixtureRequest) -> str:
    return re.sub(r"\W+", "-", request.node.nodeid)


@pytest.fixture(scope="session")
def stm_client(endpoint: str) -> Iterator[corum.Client]:
    """For properties: their examples share it."""
    with corum.Client(endpoint, timeout_s=20) as client:
        yield client


@pytest.fixture
def quick_sweeps(patch_io: pytest.MonkeyPatch) -> None:
    """Sessions look for leftover keys without long pauses."""
    patch_io.setattr("corum.client._sync.tenure.SWEEP_S", 0.01)
