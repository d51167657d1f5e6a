"""Asks the kernel for the process at the other end of a connection (Linux only)."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from corum.common import system

Address = tuple[str, int]
GONE: Final = 0
"""The socket is closed already, so its process is unknown."""


def can_tell() -> bool:
    """Whether `owner` works on this system."""
    return bool(system.read_proc("net/sockstat"))


def owner(near: Address, far: Address, pids: Iterable[int]) -> int | None:
    """Return which of `pids` owns the IPv4 TCP socket from `near` to `far`.

    Returns GONE if the socket is closed, and None if another process owns it or there is no /proc.
    """
    inode = system.tcp_inode(near, far)
    if inode is None:
        return None
    found = next((pid for pid in pids if inode and system.holds_socket(pid, inode)), None)
    return found or (None if system.tcp_inode(near, far) == inode != 0 else GONE)
