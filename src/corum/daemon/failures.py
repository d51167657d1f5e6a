"""Builds the fatal log line of a failing member, with the error and a remedy."""

from __future__ import annotations

import errno
import os
from typing import Final

from corum.backend import BackendCorrupt, BackendError, BackendFull
from corum.backend.bbolt import BboltError
from corum.membership.bootstrap import AlreadyBootstrapped, BootstrapError
from corum.membership.lineage import Replaced
from corum.raft import LogLost
from corum.wal import SnapshotNotFound, WalBehindBackend, WalCorrupt, WalFilesMissing

FREE_SPACE: Final = "free space on the disk or raise its quota, then start this member again"
DAMAGED: Final = "stopped by damaged data"
RESTORE: Final = (
    "restore a backup (corum recover, or corum member run --restore-from), or save what is intact "
    "(etcdutl salvage)"
)
REPLACE_FILES: Final = (
    "start this member with `corum member run`, which checks its files, and rebuilds the index or "
    "rejoins the cluster; or remove it (etcdctl member remove), move its data directory aside and "
    f"add it again; if it is the only member and does not start, {RESTORE}"
)
CHECK_DISK: Final = (
    "check the disk (dmesg, smartctl), then start this member again: it has every acknowledged "
    f"write; if the disk has to be replaced, {REPLACE_FILES}"
)
REJOIN: Final = (
    "this member has lost data and must not vote under its old id: check --data-dir, or start it "
    "with `corum member run`, or remove it "
    "(etcdctl member remove), add it again and start it with an empty data directory"
)
RESTORE_DATABASE: Final = (
    "restore the database into a new data directory (etcdutl snapshot restore --skip-hash-check "
    "DATA_DIR/member/snap/db.lmdb, with this member's --name and --initial-* flags), and start "
    "this member on it; that keeps all v3 keys, but no v2 keys"
)
RETURN: Final = (
    "start this member with `corum member run`, which sets its old data aside and joins the "
    "recovered cluster. If that cluster was given up, delete the file `successor` in the data "
    "directory"
)
DATA_LOST: Final = (AlreadyBootstrapped, LogLost)
DAMAGE: Final = (WalCorrupt, WalFilesMissing, SnapshotNotFound, BackendCorrupt, BboltError)
_BY_ERRNO: Final = {
    errno.ENOSPC: FREE_SPACE,
    errno.EDQUOT: FREE_SPACE,
    errno.EFBIG: "raise the limit of file sizes (ulimit -f), then start this member again",
    errno.EADDRINUSE: (
        "stop the program that uses this address, perhaps another etcd, or name other ports with "
        "--listen-client-urls and --listen-peer-urls, and their advertised URLs"
    ),
    errno.EIO: CHECK_DISK,
    errno.EROFS: CHECK_DISK,
}


class NoOtherCopy(BootstrapError):
    """The data of a cluster's only voter is damaged."""


def may_be_damage(error: BaseException | None) -> bool:
    """Whether damaged files could explain the failure of a running member."""
    return isinstance(error, Exception) and not isinstance(error, OSError | BackendFull | Replaced)


def fields(error: BaseException) -> dict[str, str]:
    """Return the log fields `error` and, if one is known, `remedy`."""
    found = _remedy(error)
    return {"error": _in_words(error)} | ({} if found is None else {"remedy": found})


def _in_words(error: BaseException) -> str:
    """Format an error for operators. A file error starts with the path and omits the errno."""
    if isinstance(error, OSError) and error.filename and error.strerror:
        return f"{error.filename}: {error.strerror.lower()}"
    return str(error) or repr(error)


def _remedy(error: BaseException) -> str | None:
    if isinstance(error, DATA_LOST):
        return REJOIN
    if isinstance(error, Replaced):
        return RETURN
    if isinstance(error, WalBehindBackend):
        return RESTORE_DATABASE
    if isinstance(error, BackendFull):
        return FREE_SPACE
    if isinstance(error, NoOtherCopy):
        return f"no other member has a copy of the data: {RESTORE}"
    if isinstance(error, DAMAGE):
        return REPLACE_FILES
    if isinstance(error, BackendError):
        return CHECK_DISK
    if not isinstance(error, OSError):
        return None
    if error.errno == errno.EACCES and error.filename:
        user = f"{os.geteuid()}:{os.getegid()}"
        return (
            f"give the member's user access; for a data directory or volume, run chown -R {user} "
            "on it as root, or set fsGroup in Kubernetes"
        )
    return _BY_ERRNO.get(error.errno or getattr(error.__cause__, "errno", 0))
