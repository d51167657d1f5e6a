"""Turns a source into the data of a new cluster's member."""

from __future__ import annotations

import shutil
import time
from dataclasses import replace
from pathlib import Path

from corum.apps.backup.restore import V2_KEYS
from corum.backend import schema
from corum.backend.saved import open_saved
from corum.common import progress
from corum.common.files import make_directories
from corum.common.values import value
from corum.datadir.restore import write_member
from corum.datadir.rewriting import Edit, edit_lmdb
from corum.datadir.stopped import last_change_in, with_database
from corum.membership.bootstrap import FirstList
from corum.membership.lineage import REPLACED_MAX, Lineage, Successor
from corum.repair.choice import Plan, next_revision
from corum.repair.sources import Source, reading
from corum.v2store.history import EventHistory
from corum.v2store.store import Store as V2Store
from corum.wal import DataDir


@value
class Built:
    successor: Successor
    had: int
    """The source's revision, with the writes in its log."""
    revision: int
    """The first revision. No client has seen it, so every watcher reads again."""
    warnings: tuple[str, ...] = ()


def rebuild(
    source: Source,
    new: DataDir,
    first: FirstList,
    plan: Plan | None = None,
    v2_folder: Path | None = None,
) -> Built:
    """Fill a directory that has no member's files. Raises Blocked, OSError.

    Without a `plan`, the cluster replaces no other. A backup's v2 keys go into `v2_folder`, or
    else into the directory.
    """
    new.create()
    scratch = new.path / "scratch"
    make_directories(scratch)
    try:
        with reading(source.copy.name):
            progress.report(f"Reading the data of {source.copy.name}", 0)
            content = source.fetch(scratch / "database")
            found = with_database(source.copy, content.database)
            with open_saved(content.database) as saved:
                last_change = last_change_in(saved)
            revision = plan.revision if plan else next_revision([source.copy], time.time_ns())
            revision = max(revision, found.revision + 1)
            progress.report("Writing the new data", 0)
            v2 = content.v2 or V2Store()  # its watchers must read again, too
            v2.index, v2.hub.history = max(v2.index, revision), EventHistory()
            write_member(new, first, content.database, revision - last_change, v2)
        warnings = tuple(content.warnings)
        if (scratch / V2_KEYS).exists():
            path = (scratch / V2_KEYS).rename((v2_folder or new.path) / V2_KEYS)
            warnings += (f"the v2 keys need one more command: corum import --v2 {path}",)
    finally:
        shutil.rmtree(scratch)
    lineage, removed = Lineage(), set[int]()
    if plan:
        replaced = tuple(dict.fromkeys((*plan.lineage.replaced, *found.lineage.replaced)))
        lineage = replace(plan.lineage, replaced=replaced[:REPLACED_MAX]) if replaced else lineage
        removed = {*plan.removed, *found.removed}
    rows = {
        schema.META: {schema.REPLACES: lineage.encode().encode()},
        schema.MEMBERS_REMOVED: {b"%x" % member: b"removed" for member in removed},
    }
    edit_lmdb(new.backend, Edit(rows, frozenset((schema.ALARM,))))  # alarms name the old members
    members = sorted(first.members, key=lambda member: member.id != first.local)
    return Built(Successor(first.cluster, lineage, (*members,)), found.revision, revision, warnings)
