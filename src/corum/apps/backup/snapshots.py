"""Copies a member's database into the store.

The copy passes through a temporary file: the revision can be read only from the complete database,
and a slow store must not make the member hold its read transaction open.
"""

from __future__ import annotations

import hashlib
import re
import secrets
import time
from collections.abc import Iterator
from http.client import HTTPException
from pathlib import Path
from tempfile import TemporaryFile
from typing import IO, Final

from corum.apps.backup.errors import MemberFailed
from corum.apps.backup.frames import BLOCK_BYTES
from corum.apps.backup.log import Log, Snapshot
from corum.apps.backup.member import Member
from corum.apps.backup.records import fingerprint
from corum.apps.backup.v2_keys import V2Keys
from corum.backend import schema
from corum.backend.bbolt import Database
from corum.mvcc.revision import main_of
from corum.telemetry import logs

SNAPSHOT_NAME: Final = re.compile(r"snapshots/(\d{12})-[0-9a-f]{8}\.corum-(?:snapshot|v2)")
_CHECKSUM_BYTES: Final = 32


def save_snapshot(log: Log, member: Member, sequence: int) -> tuple[Snapshot, str]:
    """Save a snapshot, and return it with the fingerprint of its last change.

    `sequence` is the next log file. The snapshot counts only once a header names it.
    """
    stem = f"snapshots/{sequence:012}-{secrets.token_hex(4)}"
    name, auth_state = f"{stem}.corum-snapshot", member.auth_state()
    with TemporaryFile() as file:
        time_ns = _download(member, file)
        size_bytes = file.tell()
        with open_database(file) as database:
            revision, last_change = _newest(database)
        log.write(name, _blocks(file))
    v2_name = _save_v2_keys(log, member, f"{stem}.corum-v2")
    saved = Snapshot(name, v2_name, revision, time_ns, size_bytes, auth_state, sequence, sequence)
    logs.get().info("saved a snapshot", file=name, revision=revision, size_bytes=size_bytes)
    return saved, last_change


def open_database(file: IO[bytes]) -> Database:
    """Open a temporary file as a database.

    The file is unnamed, so that a crash leaves no secrets behind.
    """
    file.flush()
    return Database(Path(f"/dev/fd/{file.fileno()}"))


def _download(member: Member, file: IO[bytes]) -> int:
    """Download and verify a snapshot. Returns the time at which its first bytes arrived."""
    digest, tail, time_ns = hashlib.sha256(), b"", 0
    for blob in member.snapshot():
        time_ns = time_ns or time.time_ns()
        file.write(blob)
        tail += blob
        digest.update(tail[:-_CHECKSUM_BYTES])
        tail = tail[-_CHECKSUM_BYTES:]
    if tail != digest.digest():
        raise MemberFailed("the member's snapshot does not match its checksum")
    return time_ns


def _newest(database: Database) -> tuple[int, str]:
    """Return the revision, and the fingerprint of its last change unless that is compacted."""
    keys, meta = database.bucket(schema.KEY.encode()), database.bucket(schema.META.encode())
    if keys is None or meta is None:
        raise MemberFailed("the member's snapshot is not an etcd database")
    last = keys.last()
    marks = [meta.get(schema.SCHEDULED_COMPACT), meta.get(schema.FINISHED_COMPACT)]
    compacted = max([1, *(main_of(mark) for mark in marks if mark)])
    # Skip the empty row of Go's --bump-revision.
    if last and last[1] and main_of(last[0]) >= compacted:
        return main_of(last[0]), fingerprint(*last)
    return compacted, ""


def _save_v2_keys(log: Log, member: Member, name: str) -> str:
    with TemporaryFile() as file:
        try:
            if not V2Keys(member.options).download(file):
                return ""
        # V2 has its own users and may refuse; v3 must still be saved.
        except (OSError, HTTPException) as error:
            logs.get().warn("cannot read the v2 keys; this snapshot has none", error=str(error))
            return ""
        log.write(name, _blocks(file))
    return name


def _blocks(file: IO[bytes]) -> Iterator[bytes]:
    file.seek(0)
    return iter(lambda: file.read(BLOCK_BYTES), b"")
