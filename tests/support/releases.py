"""The daemons of earlier releases."""

import pytest

from support.servers import REPOSITORY, Program


def released(commit: str) -> Program:
    built = REPOSITORY / ".build" / "releases" / commit / ".venv" / "bin" / "etcd"
    if not built.exists():
        pytest.skip(f"release {commit} is not built; `make chaos` builds it")
    return Program(commit, (str(built),))
