"""Large files are synced and freed in steps."""

import os

import pytest

from corum.backend import paced_files
from corum.common.values import MIB


def ten_mib(fd):
    with open(fd, "wb", closefd=False) as pipe:
        pipe.write(b"x" * 10 * MIB)


def test_each_sync_writes_a_bounded_amount(tmp_path):
    sizes = []
    with (tmp_path / "copy").open("wb") as file:
        paced_files.write_synced(
            file.fileno(), ten_mib, lambda fd: sizes.append(os.fstat(fd).st_size)
        )
    assert [size / MIB for size in sizes] == [4, 8, 10]


def test_a_full_disk_ends_the_producer():
    with open("/dev/full", "wb") as file, pytest.raises(OSError, match="No space"):
        paced_files.write_synced(file.fileno(), ten_mib)


def test_a_failed_producer_fails_the_copy(tmp_path):
    with (tmp_path / "copy").open("wb") as file, pytest.raises(ZeroDivisionError):
        paced_files.write_synced(file.fileno(), lambda fd: 1 / 0)


def test_only_an_unlinked_file_without_readers_is_freed(tmp_path):
    path = tmp_path / "old"
    with path.open("wb") as file:
        file.truncate(40 * MIB)
        paced_files.free(file.fileno())
        with path.open("rb"):
            path.unlink()
            paced_files.free(file.fileno())
        assert os.fstat(file.fileno()).st_size == 40 * MIB
        paced_files.free(file.fileno())
        assert os.fstat(file.fileno()).st_size == 8 * MIB
