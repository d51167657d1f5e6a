"""The file `successor`, which says that `corum recover` has replaced a data directory's cluster.

It lies beside the folder `member`, so it outlasts the old data. While it is there, the directory
serves only the successor: the old data does not start, and an empty directory founds nothing.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Final

from corum.common.files import remove_file, write_file
from corum.daemon.standing import created_ns
from corum.membership.bootstrap import BootstrapError
from corum.membership.lineage import Replaced, Successor
from corum.wal import DataDir
from corum.wal.replay import ids_in

NAME: Final = "successor"


def path(data: DataDir) -> Path:
    return data.path / NAME


def read(data: DataDir) -> Successor | None:
    """Raises OSError, BootstrapError."""
    try:
        return Successor.from_json(json.loads(path(data).read_bytes()))
    except (FileNotFoundError, NotADirectoryError):
        return None
    except ValueError as error:
        text = f"{path(data)} is damaged ({error}): this member's cluster has been replaced"
        raise BootstrapError(f"{text}, so move {data.path} aside and let it rejoin") from None


def write(data: DataDir, successor: Successor) -> None:
    """Raises OSError."""
    write_file(path(data), [json.dumps(successor.to_json()).encode()])


def remove(data: DataDir) -> None:
    """Raises OSError."""
    remove_file(path(data))


def check_start(data: DataDir) -> None:
    """Raise Replaced unless the member may start. The file has then done its job, and is deleted.

    Raises OSError, BootstrapError.
    """
    if successor := read(data):
        _, cluster = ids_in(data.wal)
        if not cluster or successor.lineage.covers(cluster, created_ns(data.backend)):
            raise Replaced(successor)
        remove(data)
