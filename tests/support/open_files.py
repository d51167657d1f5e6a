"""What this process holds open, from Linux's /proc."""

from pathlib import Path


def is_replaced_file_open(path: Path) -> bool:
    """Whether a file that had this name is deleted, and still takes space on the disk."""
    deleted = Path(f"{path} (deleted)")
    return any(one.resolve() == deleted for one in Path("/proc/self/fd").iterdir())
