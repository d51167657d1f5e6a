"""Large files are synced and freed in steps."""

import os

import pytest

from corum.backend import paced_files
from corum.values import MIB


def ten_mib(fd):
    with open(fd, "wb", closefd=False) as pipe:
        pipe.write(b"x" * 10 * MIB)


@pytest.fixture
def synced_mib(monkeypatch):
    sizes = []
    monkeypatch.setattr(os, "fsync", lambda fd: sizes.append(os.fstat(fd).st_size / MIB))
    return sizes


def test_no_sync_has_much_to_write(tmp_path, synced_mib):
    with (tmp_path / "copy").open("wb") as file:
        paced_files.write_synced(file.fileno(), ten_mib)
    assert synced_mib == [4, 8, 10]


def test_a_full_disk_ends_the_producer():
    with open("/dev/full", "wb") as file, pytest.raises(OSError, match="No space"):
        paced_files.write_synced(file.fileno(), ten_mib)


def test_a_failed_producer_fails_the_copy(tmp_path):
    with (tmp_path / "copy").open("wb") as file, pytest.raises(ZeroDivisionError):
        paced_files.write_synced(file.fileno(), lambda fd: 1 / 0)


def test_only_a_file_without_a_name_is_freed(tmp_path, synced_mib):
    with (tmp_path / "old").open("wb") as file:
        file.truncate(40 * MIB)
        paced_files.free(file.fileno())
        assert synced_mib == []
        (tmp_path / "old").unlink()
        paced_files.free(file.fileno())
    assert synced_mib == [24, 8]
