"""Foreign programs that tests run. `tools/install_test_tools.sh` installs all of them."""

import os
import shutil
from pathlib import Path
from typing import NoReturn

import pytest

from support.servers import REPOSITORY

MISSING = "missing tool: "
FOLDERS = (
    REPOSITORY / ".build/bin",
    REPOSITORY / ".build/conda/bin",
    REPOSITORY / ".build/azurite/node_modules/.bin",
    Path("/usr/sbin"),
)


def missing(what: str) -> NoReturn:
    """Skip the test for lack of `what`. With --require-tools, this is a failure."""
    pytest.skip(MISSING + what, allow_module_level=True)


def need(name: str) -> Path:
    """Return the path of a program, or skip the test."""
    found = shutil.which(name, path=os.pathsep.join([*map(str, FOLDERS), *os.get_exec_path()]))
    return Path(found) if found else missing(name)
