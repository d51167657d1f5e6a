"""The copies that can become a cluster: a member, a directory, a backup's point, or a file.

Each is a `Source`, and is only read.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Sequence
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Final

from corum.apps.backup import points
from corum.apps.backup.errors import BackupError
from corum.apps.backup.frames import read_key
from corum.apps.backup.log import Header, Log
from corum.apps.backup.restore import V2_KEYS, restored
from corum.apps.backup.stores import open_store
from corum.backend.incoming import convert
from corum.backend.lmdb_backend import LmdbBackend
from corum.backend.lmdb_read import LmdbFile
from corum.backend.saved import is_lmdb
from corum.client.errors import ClientError
from corum.common.files import remove_file, write_file
from corum.common.retry import Blocked
from corum.common.steps import complete
from corum.common.values import value
from corum.daemon.received_databases import without_writer
from corum.datadir import restore
from corum.datadir.stopped import UNREADABLE, Stopped, count_writes, with_database
from corum.membership.copies import Copy
from corum.membership.lineage import Lineage
from corum.mvcc.rebuild import indexing, needs_index, rebuild_index
from corum.pb import kv
from corum.repair.network import STATUS_S, Network
from corum.repair.replay import Replayer
from corum.repair.salvage import salvage
from corum.repair.survey import BACKUP
from corum.server.core.ports import NodeConfig
from corum.v2store.store import Store as V2Store
from corum.wal import DataDir, DataDirLocked

_SECTOR_BYTES: Final = 512
"""A database's size is a multiple of this, and that of a snapshot with its hash is not."""


@value
class Content:
    database: Path
    v2: V2Store | None = None
    """A backup has only the keys, without their users: it leaves `V2_KEYS` beside the database."""
    warnings: Sequence[str] = ()


@value
class Source:
    copy: Copy
    fetch: Callable[[Path], Content]
    """Returns all of its writes, given a scratch file that it may create. See `reading`."""


class Unusable(Blocked):
    """The source cannot be read."""


@contextmanager
def reading(name: str) -> Generator[None]:
    """Turn every error of a source but OSError into Unusable."""
    try:
        yield
    except DataDirLocked as error:
        raise Unusable(f"{error}: stop it, or use a snapshot of it") from error
    # Go's database has no checksums, so its damage shows only when a row is decoded.
    except (*UNREADABLE, AssertionError, IndexError, BackupError, restore.Refused) as error:
        raise Unusable(f"the data of {name} cannot be used: {error}") from error


@contextmanager
def opened(
    location: str, key_file: Path | None = None, time_ns: int | None = None
) -> Generator[Source]:
    """Yield what the user has named, and keep members from using it. Raises Blocked, OSError."""
    path = Path(location)
    data = DataDir(path.parent, None, path.name) if (path / "snap").is_dir() else DataDir(path)
    with ExitStack() as held:
        with reading(location):
            if "://" in location or ((path / "log").is_dir() and not data.member.exists()):
                source = Backups(location, key_file, time_ns).sources(location)[0]
            elif time_ns is not None:
                raise Blocked(f"{location} is not a backup store, so it has no points in time")
            elif data.member.is_dir():
                _leave_untouched(held, data, data.backend, data.bbolt)
                fetch = partial(read_directory, data, NodeConfig())
                source = Source(Stopped(data).copy(location), fetch)
            elif path.is_file():
                around = DataDir(path.resolve().parent.parent.parent)
                is_inside = path.resolve() in (around.backend, around.bbolt)
                _leave_untouched(held, around if is_inside else None, path)
                restore.check_snapshot(path, check_hash=bool(path.stat().st_size % _SECTOR_BYTES))
                source = Source(
                    with_database(Copy(location, "file"), path), lambda _: Content(path)
                )
            else:
                raise Blocked(
                    f"{location} is not a snapshot file, a backup store, or a data directory, "
                    "which has the folder `member`"
                )
        yield source


@contextmanager
def named(wanted: str, key_file: Path | None) -> Generator[list[Source]]:
    """Yield the source that `--from` adds to the table, unless it names one of its rows."""
    if ("/" in wanted and not wanted.startswith(("http://", "https://"))) or Path(wanted).is_file():
        with opened(wanted, key_file) as source:
            if source.copy.state == "backup":
                raise Blocked(f"{wanted} is a backup store: give --store {wanted} --from {BACKUP}")
            yield [source]
    else:
        yield []


def _leave_untouched(held: ExitStack, data: DataDir | None, *databases: Path) -> None:
    """Keep members out, and at the end delete the lock file that reading an LMDB file creates."""
    if data:
        data.lock()
        held.callback(data.unlock)
    for path in filter(Path.exists, databases):
        held.enter_context(without_writer(path))
        if not (lock := Path(f"{path.resolve()}-lock")).exists():
            held.callback(remove_file, lock)


def read_directory(data: DataDir, config: NodeConfig, scratch: Path) -> Content:
    """Apply the whole log: a follower hears that an entry is committed after its client does."""
    found = Stopped(data)
    database, entries, v2 = found.database, found.unapplied(), found.v2_store()
    if database and found.row_damage:
        if database != data.backend and not is_lmdb(database):  # Go's has no checksums
            raise ValueError(found.row_damage)
        saved = salvage(data, scratch, allows_stale=True)
        lost = (
            f"{len(saved.lost_keys)} keys{' or more' * bool(saved.unnamed)} were damaged. "
            "`etcdutl salvage` lists them, given a data directory with the old files"
        )
        return Content(scratch, v2, saved.warnings + [lost] * any((saved.lost_keys, saved.unnamed)))
    if database and not count_writes(entries):
        return Content(database, v2)
    if database and is_lmdb(database):
        with LmdbFile(database) as file:
            file.copy_to(scratch)
    elif database:
        complete(convert(database, scratch, None, indexing))
    elif not entries:
        raise ValueError(found.verdict().reason or "it is empty")
    with closing(LmdbBackend(scratch, durable=False)) as backend:
        if needs_index(backend):
            rebuild_index(backend)
        with closing(Replayer(backend, config)) as replayer:
            replayer.apply(entries)
    return Content(scratch, v2)


def read_member(member: Copy, network: Network, scratch: Path) -> Content:
    urls = [url for one in member.members if one.id == member.member for url in one.client_urls]
    try:
        with network.client(urls, STATUS_S) as client:
            if client.status().header.member_id != member.member:
                raise ValueError(f"another member answers at {','.join(urls)}")
            client.snapshot(scratch, timeout_s=300)
    except (ClientError, ValueError) as error:
        raise ValueError(
            f"it was not sent ({error}). Log in as root with --cert and --key, or run "
            "`corum recover` on that machine"
        ) from None
    restore.check_snapshot(scratch)
    return Content(scratch)


@value
class Backups:
    """A backup store. Methods raise BackupError, OSError."""

    store: str
    key_file: Path | None = None
    time_ns: int | None = None
    """Selects a point other than the newest."""

    def open(self) -> Log:
        return Log(open_store(self.store), self.key_file and read_key(self.key_file))

    def newest_value(self, key: bytes) -> bytes | None:
        """Return the newest saved value of a key."""
        spans = points.spans(log := self.open())
        for span in (spans[-1], *reversed(points.replaced(spans))):
            with restored(log, points.find(log, timeline=span.last.timeline.number)) as state:
                if found := state.table.get(key):
                    return kv.KeyValue.FromString(found).value
        return None

    def end(self) -> Copy:
        """Describe the newest point. Its time is the last at which an agent saw a quorum."""
        spans = points.spans(self.open())
        return _describe(BACKUP, spans[-1], spans[-1].last, points.NO_LIMIT, spans)

    def sources(self, name: str = BACKUP) -> list[Source]:
        """Return the point. After it comes the store's end, or else each replaced timeline's."""
        log, time_ns = self.open(), self.time_ns
        spans, point = points.spans(log), points.find(log, time_ns=time_ns)
        span, header = point.span, point.span.last
        if time_ns is not None:
            first, last = span.first.sequence, span.last.sequence
            header = log.search(first, last, lambda one: one.time_ns <= time_ns) or span.first
        found = [(name, point, header)]
        for span in points.replaced(spans) if time_ns is None else spans[-1:]:
            number = span.last.timeline.number
            found.append((f"{name}-{number}", points.find(log, timeline=number), span.last))
        return [
            Source(
                _describe(name, at.span, header, at.time_ns, spans), partial(_read_point, log, at)
            )
            for name, at, header in found
        ]


def _describe(
    name: str, span: points.Span, header: Header, time_ns: int, every: list[points.Span]
) -> Copy:
    """A cluster replaces those that the store has saved before it."""
    cluster = int(header.timeline.cluster_id, 16)
    clusters = [int(one.last.timeline.cluster_id, 16) for one in every]
    first = clusters.index(cluster)
    return Copy(
        name,
        "backup",
        cluster,
        revision=header.revision,
        highest_revision=max(one.last.revision for one in every),
        term=header.term,
        index=header.revision + header.index_lead,
        time_ns=min(time_ns, span.complete_ns),
        created_ns=span.first.time_ns,
        has_v2_keys=bool(header.snapshot.v2_name),
        lineage=Lineage(tuple(reversed(clusters[:first])), every[first].first.time_ns),
    )


def _read_point(log: Log, point: points.Point, scratch: Path) -> Content:
    with restored(log, point) as state:
        write_file(scratch, state.etcd_snapshot())
    if state.snapshot.v2_name:
        write_file(scratch.with_name(V2_KEYS), log.read(state.snapshot.v2_name))
    return Content(scratch, None, state.warnings)
