"""The tests that the release workflow runs on a Mac, on a Linux that is made to resemble one.

Each Python process lacks Linux's calls, takes the portable branches and runs interpreted. LMDB has
Apple's pages of 16 KiB, and locks with named semaphores, which a killed process leaves behind.
The extension keeps its Linux branches.
"""

import importlib.metadata
import os
import subprocess
import sys
from pathlib import Path

import pytest

from common.test_system import LINUX_ONLY
from member.backend.test_page_sizes import PAGE_SIZE, with_pages
from support.servers import REPOSITORY
from support.tools import missing

pytestmark = [pytest.mark.long, pytest.mark.process, pytest.mark.timeout(3_000)]
AT_START = f"""
import corum.common.system
corum.common.system.is_linux = False
corum.__doc__ += "PYTEST_DONT_REWRITE"  # or pytest warns that its plugin is imported already
for module, names in {LINUX_ONLY}.items():
    for name in names.split():
        vars(__import__(module)).pop(name, None)
"""
DESCRIBE = """
import corum, os
with corum.Member(sys.argv[1] + ".member"):
    print(corum.common.system.is_linux, hasattr(os, "fdatasync"), *os.listdir("/dev/shm"))
"""
OWN_SEMAPHORES = ("unshare", "--mount", "sh", "-ec", 'mount -t tmpfs shm /dev/shm; exec "$@"', "sh")


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """For PYTHONPATH: LMDB with named semaphores, and the branches for macOS."""
    if os.getuid() != 0:
        missing("root")
    folder = tmp_path_factory.mktemp("site")
    pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-cache-dir", "--no-binary=lmdb"]
    wanted = [f"--target={folder}", f"lmdb=={importlib.metadata.version('lmdb')}"]
    flags = {"CFLAGS": "-O1 -DMDB_USE_POSIX_SEM=1 -DMDB_USE_ROBUST=0"}
    subprocess.run([*pip, *wanted], env=os.environ | flags, check=True)
    (folder / "sitecustomize.py").write_text(AT_START)
    return folder


@pytest.mark.parametrize("end", ["cluster.close()", "os.kill(os.getpid(), 9)"])
@pytest.mark.parametrize("directory", [None, "kept"])
def test_a_local_cluster_leaves_no_semaphore(
    site: Path, tmp_path: Path, directory: str | None, end: str
) -> None:
    """The system has 10,000 names for them until its next boot."""
    program = f"import corum, os; cluster = corum.LocalCluster(1, directory={directory!r})\n"
    program += f"cluster.start(); assert os.listdir('/dev/shm'); print('served', flush=True); {end}"
    script = '"$@"; for _ in $(seq 300); do [ "$(ls /dev/shm)" ] || exit 0; sleep 0.1; done; exit 1'
    words = [*OWN_SEMAPHORES, "sh", "-c", script, "sh", sys.executable, "-c", program]
    variables = os.environ | {"PYTHONPATH": str(site)}
    assert subprocess.check_output(words, cwd=tmp_path, env=variables) == b"served\n"


def test_the_tests_for_a_mac_pass_with_its_branches_pages_and_locks(
    site: Path, tmp_path: Path
) -> None:
    variables = with_pages(16, tmp_path) | {"PYTHONPATH": str(site), "CORUM_INTERPRETED": "1"}
    python = (*OWN_SEMAPHORES, sys.executable)
    options = {"env": variables, "cwd": REPOSITORY}
    describe = [*python, "-c", PAGE_SIZE + DESCRIBE, tmp_path / "db"]
    assert subprocess.check_output(describe, **options).startswith(b"16384\nFalse False sem.MDB")
    tests = f"@{Path(__file__).with_name('macos_tests.txt')}"
    command = [*python, "-m", "pytest", "-q", f"--basetemp={tmp_path}/tests", tests]
    # A real Mac skips it for lack of glibc, and the branch for macOS reports no heap.
    heap = "test_memory_use.py::test_the_page_buffers_of_a_large_commit_go_back"
    subprocess.run([*command, f"--deselect=tests/member/backend/{heap}"], check=True, **options)
