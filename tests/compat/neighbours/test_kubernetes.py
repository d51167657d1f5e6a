"""The tests of Kubernetes' storage layer (k8s.io/apiserver), run against corum."""

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from support.servers import REPOSITORY, Program, plain_environment

pytestmark = [
    pytest.mark.process,
    pytest.mark.slow,
    pytest.mark.compat,
    pytest.mark.long,
    pytest.mark.timeout(2_400),
]

MODULE = "k8s.io/apiserver@v0.37.4"
FOLDER = REPOSITORY / ".build" / "neighbours-go"
PACKAGE = "pkg/storage/etcd3"
LAUNCHER = Path(__file__).with_name("kubernetes_testserver.go")
TESTS_MIN = 70


def go(*words: str, folder: Path) -> subprocess.CompletedProcess[str]:
    argv = ["go", *words]
    return subprocess.run(argv, cwd=folder, capture_output=True, text=True, timeout=1_500)


@pytest.fixture(scope="module")
def suite() -> Path:
    """The compiled tests: the package's own, but for who starts the etcd."""
    if shutil.which("go") is None:
        pytest.skip("Go is not installed")
    FOLDER.mkdir(parents=True, exist_ok=True)
    got = go("mod", "download", "-json", MODULE, folder=FOLDER)
    if got.returncode:
        pytest.skip(f"{MODULE} cannot be had: {got.stdout[-300:]}")
    module = FOLDER / "apiserver"
    shutil.rmtree(module, ignore_errors=True)
    # Files only: the module cache is without write permissions, which copytree would keep.
    shutil.copytree(json.loads(got.stdout)["Dir"], module, copy_function=shutil.copyfile)
    for folder in (module, *(path for path in module.rglob("*") if path.is_dir())):
        folder.chmod(0o755)
    shutil.copyfile(LAUNCHER, module / PACKAGE / "testserver" / "test_server.go")
    program = module / PACKAGE / "storage.test"
    built = go("test", "-c", "-o", str(program), f"./{PACKAGE}", folder=module)
    if "requires go >=" in built.stderr:
        pytest.skip(built.stderr[-300:])
    assert built.returncode == 0, built.stderr[-6_000:]
    return program


def test_the_kubernetes_storage_tests_pass(suite: Path, our_program: Program) -> None:
    """They cover objects, paginated lists, watches with progress, leases and compaction."""
    done = subprocess.run(
        [str(suite), "-test.v"],
        env=plain_environment({"CORUM_TEST_ETCD": our_program.argv[0]}),
        cwd=suite.parent, capture_output=True, text=True, errors="replace", timeout=800,
    )  # fmt: skip
    passed = re.findall(r"^--- PASS: (\w+)", done.stdout, re.MULTILINE)
    assert done.returncode == 0, done.stdout[-8_000:]
    assert len(passed) >= TESTS_MIN
