"""A block device of its own for a benchmark: its counters, and limits on its speed. Needs root."""

import os
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

IMAGE_BYTES = 16 << 30
_GROUPS = Path("/sys/fs/cgroup")
_INSIDE = "CORUM_BENCH_OWN_MOUNTS"
_SECTOR_BYTES = 512


def enter_own_mounts() -> None:
    """Start this program again in a mount namespace, with whose end all devices vanish."""
    if _INSIDE not in os.environ:
        os.execvpe("unshare", ["unshare", "--mount", *sys.orig_argv], os.environ | {_INSIDE: "1"})


def _run(*words: object) -> None:
    subprocess.run(list(map(str, words)), check=True, stdout=subprocess.DEVNULL)


class Device:
    """ext4 on a loop device whose image is in memory. `beside` is a folder that is not on it."""

    def __init__(self, beside: Path) -> None:
        self.beside = beside
        self.path = beside / "disk"
        self._image = beside / "image"
        self.path.mkdir()
        self._image.touch()
        os.truncate(self._image, IMAGE_BYTES)
        lazy = "-Elazy_itable_init=1,lazy_journal_init=1,nodiscard"
        _run("mkfs.ext4", "-qF", "-b4096", "-N16384", "-Jsize=64", lazy, self._image)
        self._mount()

    def _mount(self) -> None:
        _run("mount", "-o", "loop,noinit_itable", self._image, self.path)
        number = self.path.stat().st_dev
        self._name = f"{os.major(number)}:{os.minor(number)}"

    def forget_cache(self) -> None:
        """Empty the kernel's cache of the files, as a reboot does."""
        _run("umount", self.path)
        self._mount()

    def counts(self) -> Counter[str]:
        """Return what the device has been sent, after the kernel has written all that waits."""
        _run("sync", "--file-system", self.path)
        fields = list(map(int, Path(f"/sys/dev/block/{self._name}/stat").read_text().split()))
        return Counter(
            bytes=(fields[2] + fields[6]) * _SECTOR_BYTES,
            requests=fields[0] + fields[4],
            syncs=fields[15],
        )

    @contextmanager
    def limited(self, iops: int, bytes_per_s: int) -> Iterator[list[str]]:
        """Yield a command that runs another under these limits, for reads and writes each."""
        is_v1 = (_GROUPS / "blkio").exists()
        group = Path(tempfile.mkdtemp(prefix="corum-", dir=_GROUPS / "blkio" if is_v1 else _GROUPS))
        try:
            for way in ("read", "write"):
                for unit, limit in (("iops", iops), ("bps", bytes_per_s)):
                    file = f"blkio.throttle.{way}_{unit}_device" if is_v1 else "io.max"
                    setting = limit if is_v1 else f"{way[0]}{unit}={limit}"
                    (group / file).write_text(f"{self._name} {setting}")
            yield ["sh", "-c", f'echo $$ > {group}/cgroup.procs && exec "$@"', "sh"]
        finally:
            group.rmdir()


@contextmanager
def fresh_device() -> Iterator[Device]:
    with tempfile.TemporaryDirectory(prefix="corum-disk-") as folder:
        _run("mount", "-t", "tmpfs", "-o", f"size={IMAGE_BYTES}", "none", folder)
        try:
            yield Device(Path(folder))
        finally:
            _run("umount", "--lazy", folder)
