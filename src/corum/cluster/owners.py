"""Asks the kernel for the process at the other end of a connection (Linux only)."""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterable
from typing import Final

from corum import system

TABLE: Final = "net/tcp"
Address = tuple[str, int]
GONE: Final = 0
"""The socket is closed already, so its process is unknown."""


def can_tell() -> bool:
    """Whether `owner` works on this system."""
    return bool(system.read_proc(TABLE))


def owner(near: Address, far: Address, pids: Iterable[int]) -> int | None:
    """Return which of `pids` owns the IPv4 TCP socket from `near` to `far`.

    Returns GONE if the socket is closed, and None if another process owns it or there is no /proc.
    """
    inode = _inode(near, far)
    if inode is None:
        return None
    found = next((pid for pid in pids if inode and system.holds_socket(pid, inode)), None)
    return found or (None if _inode(near, far) == inode != 0 else GONE)


def _inode(near: Address, far: Address) -> int | None:
    """Return the socket's inode: 0 if it is closed, None if the TCP table is unavailable."""
    ends = [_as_the_kernel_writes(near), _as_the_kernel_writes(far)]
    table = system.read_proc(TABLE)
    rows = (line.split() for line in table.splitlines() if ends[0] in line)
    return next((int(row[9]) for row in rows if row[1:3] == ends), 0) if table else None


def _as_the_kernel_writes(address: Address) -> str:
    """Format an address as /proc does: 127.0.0.1:80 is 0100007F:0050 on little-endian CPUs."""
    host, port = address
    (number,) = struct.unpack("=I", socket.inet_aton(host))
    return f"{number:08X}:{port:04X}"
