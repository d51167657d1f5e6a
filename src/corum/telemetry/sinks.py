"""Where finished log lines go; files and the journal are in `log_sinks`."""

from __future__ import annotations

import os


class Sink:
    """An output for formatted log lines."""

    def write(self, line: bytes, level: str) -> None:
        """Write one line, which includes its newline. Must not raise OSError."""
        raise NotImplementedError

    def close(self) -> None:
        """Release the sink's resources."""


class FileDescriptor(Sink):
    """Standard output or standard error. This sink never closes it."""

    def __init__(self, fd: int) -> None:
        self._fd = fd

    def write(self, line: bytes, level: str) -> None:
        write_all(self._fd, line)


def write_all(fd: int, line: bytes) -> None:
    """Write the whole line. It is lost if the disk is full or the pipe is closed."""
    while line:
        try:
            line = line[os.write(fd, line) :]
        except OSError:
            return  # there is nowhere to report this, and logging must not stop the member
