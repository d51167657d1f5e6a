import pytest

from support.servers import Program
from support.tools import need


@pytest.fixture(scope="session")
def debians() -> Program:
    """The etcd of Debian's etcd-server, which is 3.4 in Debian 12."""
    return Program("go-debian", (str(need("debians-etcd")),))
