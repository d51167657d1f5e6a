"""Calls that differ between operating systems, each with a Linux branch and a portable one.

No other module uses a call that macOS lacks. tests/common/test_system.py checks that, and runs the
portable branches on Linux.
"""

from __future__ import annotations

import errno
import fcntl
import os
import signal
import struct
import sys
import threading
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

is_linux = sys.platform == "linux"

DESCRIPTOR_PATHS: Final = ("/dev/std", "/dev/fd/", "/proc/")
"""Paths with these beginnings name an open file of a process, not a place on a disk."""
_FLOCK: Final = struct.Struct("hhqqi4x")  # type, whence, start, length (0: all), pid
_UNSUPPORTED: Final = (errno.EOPNOTSUPP, errno.ENOTSUP, errno.EINVAL, errno.ENOSYS, errno.ENOTTY)
_MCL_CURRENT: Final = 1
_MCL_FUTURE: Final = 2
_MCL_ONFAULT: Final = 4
_CLONE_NEWNS: Final = 0x2_0000
_CLONE_NEWNET: Final = 0x4000_0000
_MS_BIND: Final = 0x1000
_MS_REC: Final = 0x4000
_MS_PRIVATE: Final = 0x4_0000
_NETLINK_DIAG: Final = 4
_DIAG_BY_FAMILY: Final = 20
_DIAG_INODE_AT: Final = 84  # offset of idiag_inode, after the netlink header
_RTM_NEWROUTE: Final = 24
_RTM_GETROUTE: Final = 26
_RTA_DST: Final = 1
_RTA_PREFSRC: Final = 7
_ROUTE_HEAD: Final = struct.Struct("=IHH8xBB10x")  # length, type, flags; family, prefix length
_ATTRIBUTE: Final = struct.Struct("=HH")  # length, type
_SIOCGIFADDR: Final = 0x8915 if is_linux else 0xC0206921


def sync(fd: int) -> None:
    """Make a file or directory durable. On macOS, fsync leaves the data in the drive's cache."""
    full_sync: int | None = getattr(fcntl, "F_FULLFSYNC", None)
    if full_sync is not None:
        try:
            fcntl.fcntl(fd, full_sync)
            return
        except OSError as error:
            if error.errno not in _UNSUPPORTED:
                raise
    os.fsync(fd)


def sync_data(fd: int) -> None:
    """Make a file's contents and length durable."""
    if is_linux:
        os.fdatasync(fd)
    else:
        sync(fd)


def reserve(fd: int, size: int) -> None:
    """Extend the file to `size` bytes, and allocate its blocks if the file system supports it."""
    if is_linux:
        try:
            os.posix_fallocate(fd, 0, size)
            return
        except OSError as error:
            if error.errno not in _UNSUPPORTED:
                raise
    if os.fstat(fd).st_size < size:
        os.ftruncate(fd, size)


def drop_cache(fd: int) -> None:
    """Make the next reads of a file come from the disk. Does nothing on macOS."""
    if is_linux:
        os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)


def try_lock(fd: int) -> bool:
    """Lock a file that is open for writing until it is closed; return False if it is locked.

    Go's etcd takes open file description locks on Linux and flock elsewhere. The two kinds do not
    exclude each other, so corum makes the same choice. Both also work within one process.
    """
    try:
        if is_linux:
            fcntl.fcntl(fd, fcntl.F_OFD_SETLK, _FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0))
        else:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except (BlockingIOError, PermissionError):
        return False
    return True


def is_only_opener(fd: int) -> bool:
    """Whether no other descriptor or map refers to the file; False if the system cannot tell."""
    if is_linux:
        with suppress(OSError):  # Linux grants a write lease only to a file's sole opener
            fcntl.fcntl(fd, fcntl.F_SETSIG, signal.SIGURG)  # the default, SIGIO, would be fatal
            fcntl.fcntl(fd, fcntl.F_SETLEASE, fcntl.F_WRLCK)
            fcntl.fcntl(fd, fcntl.F_SETLEASE, fcntl.F_UNLCK)
            return True
    return False


def usable_cpus() -> int:
    """Count the cores that this process may use, within the CPU limits of its control groups."""
    if not is_linux:
        return os.cpu_count() or 1
    cores = len(os.sched_getaffinity(0))
    for folder in _cpu_groups():
        for names in (["cpu.max"], ["cpu.cfs_quota_us", "cpu.cfs_period_us"]):  # v2, v1
            with suppress(OSError, ValueError):
                words = " ".join([(folder / name).read_text("ascii") for name in names]).split()
                quota_us, period_us = map(int, words)  # without a limit, "max" or -1
                if quota_us > 0:
                    cores = min(cores, -(-quota_us // period_us))
    return cores


def _cpu_groups() -> Iterator[Path]:
    """Yield the folders of this process's control groups and of their visible ancestors.

    A limit on any of them applies: systemd's `CPUQuota` may be that of the unit or of its slice.
    The formats are in cgroups(7) and proc_pid_mountinfo(5).
    """
    groups: dict[str, Path] = {}
    for line in read_proc("self/cgroup").splitlines():
        controllers, _, path = line.partition(":")[2].partition(":")
        if not controllers or "cpu" in controllers.split(","):
            groups["cgroup" if controllers else "cgroup2"] = Path(path)
    for line in read_proc("self/mountinfo").splitlines():
        mount, _, source = line.partition(" - ")
        group = groups.get(source.partition(" ")[0])
        if group is not None:
            root, mounted_at = mount.split()[3:5]
            below = group.relative_to(root) if group.is_relative_to(root) else Path()
            yield from [mounted_at / folder for folder in (below, *below.parents)]


def lock_memory() -> None:
    """Keep the process out of swap. Raises OSError if the system or `ulimit -l` forbids it."""
    if not is_linux:
        raise OSError("this system cannot lock a process's memory")
    # Pages are locked at their first use, because the database's map is larger than its data.
    _call_libc("mlockall", _MCL_CURRENT | _MCL_FUTURE | _MCL_ONFAULT)


def enter_network(namespace: Path) -> None:
    """Move this thread into a network namespace. New threads inherit that. Raises OSError."""
    with namespace.open("rb") as file:
        _call_libc("setns", file.fileno(), _CLONE_NEWNET)


def thread_namespaces() -> tuple[str, ...]:
    """Identify the network and the mounts that this thread sees, where threads can differ."""
    if is_linux:
        with suppress(OSError):
            return tuple(os.readlink(f"/proc/thread-self/ns/{kind}") for kind in ("net", "mnt"))
    return ()


def mount_privately(source: str, target: str) -> None:
    """Show one file in another's place, only to this thread and its new ones. Raises OSError."""
    _call_libc("unshare", _CLONE_NEWNS)
    _call_libc("mount", None, b"/", None, _MS_REC | _MS_PRIVATE, None)
    _call_libc("mount", os.fsencode(source), os.fsencode(target), None, _MS_BIND, None)


def _call_libc(name: str, *arguments: int | bytes | None) -> None:
    import ctypes

    if not is_linux:
        raise OSError(errno.ENOSYS, f"{name} needs Linux")
    words = [ctypes.c_long(word) if isinstance(word, int) else word for word in arguments]
    if ctypes.CDLL(None, use_errno=True)[name](*words):
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))


def read_proc(name: str) -> str:
    """Return the text of a file below /proc, or "" if the system has no such file."""
    if is_linux:
        with suppress(OSError), open(f"/proc/{name}", encoding="ascii", errors="replace") as file:
            return file.read()
    return ""


def rename_process(argv: Sequence[str]) -> None:
    """Show `argv` in `ps` and `pidof`, without the interpreter. Does nothing without /proc."""
    # proc(5): fields 48 and 49 are the addresses of the arguments. Field 3 follows the name.
    addresses = read_proc("self/stat").rpartition(")")[2].split()[45:47]
    if len(addresses) == 2:
        start, end = map(int, addresses)
        line = b"\0".join(map(os.fsencode, argv))
        if len(line) < end - start:
            with suppress(OSError), open("/proc/self/mem", "r+b", buffering=0) as memory:
                os.pwrite(memory.fileno(), line.ljust(end - start, b"\0"), start)
        with suppress(OSError), open("/proc/self/comm", "wb", buffering=0) as name:
            name.write(os.fsencode(os.path.basename(argv[0])))


def thread_count() -> int:
    """Count this process's threads. Without /proc, only Python's threads are counted."""
    return (is_linux and len(_listing("/proc/self/task"))) or threading.active_count()


def open_fds() -> int:
    """Count this process's open file descriptors; 0 if the system does not list them."""
    if is_linux:
        with suppress(OSError):  # the folder has a size from Linux 6.2 on
            return os.stat("/proc/self/fd").st_size or len(_listing("/proc/self/fd"))
    return len(_listing("/dev/fd"))


def open_bytes(folder: Path) -> int:
    """Return the size of this process's open files in a folder, also deleted ones; 0 on macOS."""
    sizes: dict[int, int] = {}
    for fd in _listing("/proc/self/fd") if is_linux else ():
        with suppress(OSError):  # closed since the listing
            if os.readlink(f"/proc/self/fd/{fd}").startswith(f"{folder}/"):
                file = os.fstat(int(fd))
                sizes[file.st_ino] = file.st_size
    return sum(sizes.values())


def tcp_inode(near: tuple[str, int], far: tuple[str, int]) -> int | None:
    """Return the inode of a connected IPv4 socket: 0 if it is closed, None without /proc."""
    import socket

    if not is_linux:
        return None
    ends = [(socket.inet_aton(host), port) for host, port in (near, far)]
    # sock_diag(7) looks one socket up. Reading the whole table takes seconds on a busy machine.
    query = struct.pack("=BBxxi", socket.AF_INET, socket.IPPROTO_TCP, -1)  # in any state
    query += struct.pack("!HH16s16s4xq", near[1], far[1], ends[0][0], ends[1][0], -1)  # any cookie
    with (
        suppress(OSError),
        socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_DIAG) as link,
    ):
        link.send(struct.pack("=IHH8x", 16 + len(query), _DIAG_BY_FAMILY, 1) + query)
        answer = link.recv(4_096)
        if struct.unpack_from("=H", answer, 4)[0] == _DIAG_BY_FAMILY:
            return struct.unpack_from("=I", answer, _DIAG_INODE_AT)[0]
    # The kernel gives the same error for a closed socket and for a missing tcp_diag module.
    row = " ".join(f"{int.from_bytes(host, sys.byteorder):08X}:{port:04X}" for host, port in ends)
    with suppress(OSError), open("/proc/net/tcp", encoding="ascii") as table:
        return next((int(line.split()[9]) for line in table if row in line), 0)
    return None


def holds_socket(pid: int, inode: int) -> bool:
    """Whether the process has this socket open. Always False without /proc."""
    for fd in _listing(f"/proc/{pid}/fd") if is_linux else ():
        with suppress(OSError):  # closed since the listing
            if os.readlink(f"/proc/{pid}/fd/{fd}") == f"socket:[{inode}]":
                return True
    return False


def interface_ipv4(name: str) -> str:
    """Return the IPv4 address of a network interface, or ""."""
    import socket

    request = struct.pack("256s", name.encode()[:15])
    with suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        return socket.inet_ntoa(fcntl.ioctl(sock, _SIOCGIFADDR, request)[20:24])
    return ""


def default_route_address() -> str:
    """Return this machine's address on its default route, preferably IPv4, or "".

    Only the kernel is asked, for its route to an address that is reserved for documentation.
    """
    import socket

    if not is_linux:  # as in etcd
        return ""
    for family, elsewhere in (socket.AF_INET, "203.0.113.255"), (socket.AF_INET6, "2001:db8:f::"):
        target = socket.inet_pton(family, elsewhere)
        body = _ATTRIBUTE.pack(_ATTRIBUTE.size + len(target), _RTA_DST) + target
        size = _ROUTE_HEAD.size + len(body)
        with suppress(OSError), socket.socket(socket.AF_NETLINK, socket.SOCK_RAW) as kernel:
            kernel.send(_ROUTE_HEAD.pack(size, _RTM_GETROUTE, 1, family, 8 * len(target)) + body)
            if source := _source_of(kernel.recv(4_096)):
                return socket.inet_ntop(family, source)
    return ""


def _source_of(route: bytes) -> bytes:
    """Return the source address in a netlink answer, or nothing if that reports an error."""
    end, message_type, *_ = _ROUTE_HEAD.unpack_from(route)
    at = _ROUTE_HEAD.size
    while message_type == _RTM_NEWROUTE and at < end:
        size, kind = _ATTRIBUTE.unpack_from(route, at)
        if kind == _RTA_PREFSRC:
            return route[at + _ATTRIBUTE.size : at + size]
        at += size + -size % 4
    return b""


def _listing(folder: str) -> list[str]:
    try:
        return os.listdir(folder)
    except OSError:
        return []
