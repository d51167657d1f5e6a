"""Creates files and directories so that they survive a power failure. All raise OSError."""

from __future__ import annotations

import fcntl
import io
import os
from collections.abc import Generator, Iterable
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Final

from corum.common import system
from corum.common.values import MIB

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer

PART: Final = ".part"
"""The suffix of a file that is being written. A crash may leave one; the next write replaces it."""
UNSYNCED_BYTES_MAX: Final = 8 * MIB


class SyncingWriter(io.BufferedWriter):
    """Syncs a large file in parts, because the log of any member on this disk waits for each sync.

    The caller syncs the last part.
    """

    def __init__(self, fd: int) -> None:
        super().__init__(io.FileIO(fd, "w"))
        self._unsynced_bytes = 0

    def write(self, buffer: ReadableBuffer, /) -> int:
        size = super().write(buffer)
        self._unsynced_bytes += size
        if self._unsynced_bytes >= UNSYNCED_BYTES_MAX:
            self._unsynced_bytes = 0
            self.flush()
            system.sync_data(self.fileno())
        return size


@contextmanager
def replacing(path: Path, mode: int = 0o600) -> Generator[BinaryIO]:
    """Yield a new file that replaces `path`, atomically and durably, unless the block raises."""
    part = Path(f"{path}{PART}")
    part.unlink(missing_ok=True)
    fd = os.open(part, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, mode)
    try:
        with SyncingWriter(fd) as file:
            yield file
            file.flush()
            system.sync(fd)
        os.rename(part, path)
    except BaseException:
        part.unlink(missing_ok=True)
        raise
    sync_directory(path.parent)


def write_file(path: Path, chunks: Iterable[bytes], mode: int = 0o600) -> None:
    """Write or replace a file, atomically and durably."""
    with replacing(path, mode) as file:
        file.writelines(chunks)


def link_file(path: Path, name: Path) -> None:
    """Make `name` a hard link to `path`, atomically. The caller syncs the directory."""
    part = Path(f"{name}{PART}")
    part.unlink(missing_ok=True)
    os.link(path, part)
    os.rename(part, name)


def is_same_file(one: Path, other: Path) -> bool:
    """Whether both names exist and belong to one file."""
    return one.exists() and other.exists() and one.samefile(other)


def remove_file(path: Path) -> None:
    """Delete a file durably, if it exists."""
    if path.exists():
        path.unlink()
        sync_directory(path.parent)


@contextmanager
def as_owner_of(path: Path) -> Generator[None]:
    """Let root act as the owner of a folder, or of its nearest parent that exists.

    A service that runs as this owner can then use the new files.
    """
    found = next(one for one in (path, *path.absolute().parents) if one.exists()).stat()
    group = os.getegid()
    if os.geteuid() != 0 or found.st_uid == 0:
        yield
        return
    os.setegid(found.st_gid)
    os.seteuid(found.st_uid)
    try:
        yield
    finally:
        os.seteuid(0)
        os.setegid(group)


def give_to_owner(of: Path, *paths: Path) -> None:
    """Give the files that root has made in `paths` to the owner of `of`, who runs the service."""
    owner = of.stat()
    if os.geteuid() != 0 or owner.st_uid == 0:
        return

    def give(name: str | Path, folder: int | None = None) -> None:
        if os.lstat(name, dir_fd=folder).st_uid == 0:
            os.chown(name, owner.st_uid, owner.st_gid, dir_fd=folder, follow_symlinks=False)

    for path in (one for one in paths if one.exists()):
        real = path.resolve()  # a link is followed only to a folder that the service owns
        top = real if real.lstat().st_uid == owner.st_uid else path
        for _, folders, files, fd in os.fwalk(top) if top.is_dir() else ():
            for name in (*folders, *files):
                give(name, fd)
        give(path)


@contextmanager
def locked(folder: Path, flags: int = 0) -> Generator[None]:
    """Hold an exclusive lock on a directory."""
    fd = os.open(folder, os.O_RDONLY | os.O_CLOEXEC)
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | flags)
        yield
    finally:
        os.close(fd)


def make_directories(path: Path, mode: int = 0o700) -> None:
    """Create a directory and its missing parents, durably."""
    if not path.is_dir():
        make_directories(path.parent, mode)
        path.mkdir(mode=mode, exist_ok=True)
        sync_directory(path.parent)


def sync_directory(directory: Path) -> None:
    """Make the creations, renames and removals of files in a directory durable."""
    try:
        fd = os.open(directory, os.O_RDONLY | os.O_CLOEXEC)
    except PermissionError:  # a drop box, which its user may write but not read
        os.sync()
        return
    try:
        system.sync(fd)
    except OSError as error:
        error.filename = os.fspath(directory)
        raise
    finally:
        os.close(fd)
