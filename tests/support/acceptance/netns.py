"""A private network (and mount) namespace for the cases that need fixed ports or
addresses: nothing outside it is reachable and nothing outside can see it."""

import ctypes
import fcntl
import socket
import struct

MS_BIND = 4096
_alias = [0]


def add_address(ip):
    """Give the namespace's loopback device one more address."""
    _alias[0] += 1
    name = f"lo:{_alias[0]}".encode()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as s:
        for request, addr in (
            (0x8916, ip),
            (0x891C, "255.255.255.255"),
        ):  # SIOCSIFADDR, SIOCSIFNETMASK
            fcntl.ioctl(
                s,
                request,
                struct.pack(
                    "16sH2s4s8s", name, socket.AF_INET, b"\0\0", socket.inet_aton(addr), b"\0" * 8
                ),
            )


def bind_file(source, target):
    """Show `source` at `target` inside the namespace only."""
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.mount(source.encode(), target.encode(), None, MS_BIND, None) != 0:
        raise OSError(ctypes.get_errno(), "bind mount " + target)
