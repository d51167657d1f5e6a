"""The LMDB file beside readers in other processes, and in a limited address space."""

import subprocess
import sys
from contextlib import closing

import pytest

from corum.common.values import GIB, MIB
from corum.member.backend import schema
from corum.member.backend.bbolt import commit
from corum.member.backend.lmdb_backend import LmdbBackend
from support.systems import needs_linux

pytestmark = pytest.mark.slow

READER = """
import pathlib, sys
from corum.member.backend.lmdb_read import LmdbFile
with LmdbFile(pathlib.Path(sys.argv[1])):
    print(flush=True)
    sys.stdin.read()
"""
SLOW_READER = """
import lmdb, pathlib, sys
from corum.member.backend.lmdb_read import LmdbFile

def open_and_wait(*args, open=lmdb.open, **words):
    env = open(*args, **words)
    print(flush=True)
    sys.stdin.read()
    return env

lmdb.open = open_and_wait
with LmdbFile(pathlib.Path(sys.argv[1])) as file:
    print(*(len(bucket.get(b"k")) for bucket in file.buckets() if bucket.name == b"auth"))
    file.copy_to(pathlib.Path(sys.argv[2]))
"""
LIMITED = """
import resource, sys
from corum.member.backend.lmdb_backend import LmdbBackend
from corum.member.daemon import faults
resource.setrlimit(resource.RLIMIT_AS, (int(sys.argv[2]),) * 2)
backend = LmdbBackend(sys.argv[1])

def defragment():
    job = backend.defragment()
    error = job.run()
    backend.defragmented(job)
    job.free()
    return error

assert not any(defragment() for _ in range(5))
held = [(backend.view(), defragment()) for _ in range(5)]  # each view keeps an old map
assert "ulimit -v" in str(held[-1][1]), held
assert "ulimit -v" in faults.fields(held[-1][1])["remedy"]
for view, _ in held:
    view.close()
assert defragment() is None
"""


@pytest.fixture
def backend(tmp_path):
    with closing(LmdbBackend(tmp_path / "db", durable=False)) as backend:
        yield backend


def growth(backend):
    before = backend.size
    for _ in range(20):
        backend.put(schema.AUTH, b"k", bytes(100_000))
        commit(backend, 1, 1)
    return backend.size - before


def defragment(backend):
    job = backend.defragment()
    assert job.run() is None
    backend.defragmented(job)
    job.free()


def test_a_reader_pins_free_pages_until_it_is_killed(backend):
    command = [sys.executable, "-c", READER, backend.path]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as reader:
        reader.stdout.readline()
        assert growth(backend) > MIB
        assert backend.size_reusable == 0
        reader.kill()
    assert growth(backend) == 0
    assert backend.size_reusable > MIB


@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_file_that_grows_while_a_reader_opens_it_is_read_whole(backend, tmp_path, is_replaced):
    growth(backend)
    command = [sys.executable, "-c", SLOW_READER, backend.path, tmp_path / "copy"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as reader:
        reader.stdout.readline()
        backend.put(schema.AUTH, b"k", bytes(MIB))
        commit(backend, 1, 1)
        if is_replaced:
            defragment(backend)
        output, _ = reader.communicate()
    assert reader.returncode == 0
    assert int(output) == MIB


def test_a_copy_started_before_a_defragmentation_is_complete(backend):
    backend.put(schema.AUTH, b"k", bytes(20 * MIB))
    commit(backend, 1, 1)
    size = backend.path.stat().st_size
    with backend.path.open("rb") as file:
        defragment(backend)
        assert len(file.read()) == size


@needs_linux  # only Linux tells how much of the limit is in use
@pytest.mark.parametrize("gib", [2, 17])
def test_defragmentation_under_an_address_limit_works_or_is_refused(tmp_path, gib):
    subprocess.run([sys.executable, "-c", LIMITED, tmp_path / "db", str(gib * GIB)], check=True)


def test_the_map_holds_a_quota_above_64_gib(backend):
    assert backend.file.env.info()["map_size"] > 500 * GIB
