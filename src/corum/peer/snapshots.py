"""A whole member's state on its way to another one (peer-wire §3); `receptions` is the way in.

The v2 store goes in the message, the backend after it piece by piece, from a view: as it is to a
member of ours that can use that, else as a bbolt file.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final, cast

from corum import v2store
from corum.backend import schema
from corum.backend.backend import Row, View
from corum.backend.bbolt import Image, Source, source_of
from corum.peer.codec import encode, frame
from corum.peer.receptions import RECEIVING
from corum.peer.rules import Headers
from corum.raft import Message, Snapshot
from corum.server.cluster.reconfiguration import conf_state_json
from corum.v2store.snapshot import Captured
from corum.values import NS_PER_S

if TYPE_CHECKING:
    from corum.backend.lmdb_backend import CommittedFile, LmdbView
    from corum.peer.links import Peer
    from corum.peer.port import Port

PIECE_BYTES: Final = 1 << 20
STALLED_NS: Final = 20 * NS_PER_S
"""When a transfer stalls this long and a link to the member has changed, the member is asked
whether it is still receiving: a machine that lost power does not close its connections.
"""
ASK_MS: Final = 5_000
FEED_NS: Final = 2 * NS_PER_S
"""Interval at which one byte is sent while the snapshot is prepared: Go etcd hangs up after 5 s of
silence."""
HOLES_MAX: Final = 2
"""A file that is this many times larger than its data is sent without its free pages."""
SENT_MAX: Final = 16
"""Snapshots under way from one member."""


class Outgoing:
    """Snapshots to others."""

    def __init__(self, peers: Port) -> None:
        self._peers = peers
        self._transfers: dict[int, Transfer] = {}

    def start(self, peer: Peer, message: Message) -> None:
        """Send this member's present state in place of the snapshot that Raft named."""
        node = self._peers.node
        ahead = (
            node.state.consistent_index > node.state.applied_index
        )  # the backend, of what we say we have
        if ahead or len(self._transfers) >= SENT_MAX:
            self._peers.snapshot_ended(peer.id, ok=False)
            return
        snapshot = Snapshot(
            node.state.applied_index, node.state.applied_term, node.state.conf_state, b""
        )
        transfer = Transfer(
            self._peers,
            peer,
            replace(message, snapshot=snapshot),
            v2store.capture(node.v2.store),
            node.backend.view(),
            self._ended,
        )
        self._transfers[transfer.call] = transfer
        node.snapshotting.being_sent += 1
        peer.statistics.snapshots_going += 1
        form = "bbolt" if transfer.file is None else "copy"
        self._peers.note("sending database snapshot", peer.id, index=snapshot.index, form=form)
        transfer.work()

    def _ended(self, transfer: Transfer, ok: bool, why: str) -> None:
        node = self._peers.node
        self._transfers.pop(transfer.call, None)
        node.snapshotting.being_sent -= 1
        transfer.peer.statistics.snapshots_going -= 1
        if ok:
            transfer.peer.statistics.snapshots_sent += 1
            took_ns = node.state.now_ns - transfer.started_ns
            node.peer_durations.snapshot_sent(transfer.peer.id, took_ns)
            self._peers.note("sent database snapshot", transfer.peer.id)
        else:
            transfer.peer.statistics.snapshots_lost += 1
            self._peers.note("failed to send database snapshot", transfer.peer.id, error=why)
            transfer.peer.copies_as = ""  # the next one as a file, in case that was why
            self._peers.unreachable(transfer.peer.id)
        self._peers.snapshot_ended(transfer.peer.id, ok)

    def tick(self, now_ns: int) -> None:
        """Keep the receivers' connections alive, and check on stalled transfers."""
        for transfer in list(self._transfers.values()):
            transfer.feed(now_ns)
            changed = transfer.peer.changed_ns > transfer.started_ns
            if changed and now_ns - transfer.moved_ns > STALLED_NS:
                transfer.ask()

    def writable(self, call: int) -> bool:
        """The transfer can go on. Returns False if the call is no transfer."""
        transfer = self._transfers.get(call)
        if transfer is None:
            return False
        transfer.blocked = False
        transfer.work()
        return True


class Transfer:
    """One outgoing snapshot, which also receives the answer (see `links.Call`)."""

    def __init__(
        self,
        peers: Port,
        peer: Peer,
        message: Message,
        v2: Captured,
        view: View,
        ended: Callable[[Transfer, bool, str], None],
    ) -> None:
        self.peer = peer
        self.blocked = False
        self._peers = peers
        self._message = message
        self._v2 = v2
        self._view = view
        self._ended = ended
        self._pieces: Iterator[bytes] | None = None
        self.file = self._open_file()
        """The database file, if the receiver takes a copy (`corum.backend.copying`)."""
        self._working = False
        self._sent = False
        self._over = False
        self._status = 0
        self._head = b""
        """The message, from the worker, as soon as it is made."""
        self._fed = 0
        """Bytes that were sent in advance."""
        self._begun = False
        """Has a whole piece been made?"""
        self._fed_ns = peers.node.state.now_ns
        self.started_ns = self.moved_ns = peers.node.state.now_ns
        headers = peers.identity.headers(peers.peer_urls)
        headers.append(("Content-Type", "application/octet-stream"))
        self.call = peer.channel.http_request("POST", "/raft/snapshot", headers, None)
        peers.calls[self.call] = self

    def _open_file(self) -> CommittedFile | None:
        backend, theirs = self._peers.node.backend, self.peer.copies_as
        if not theirs or theirs != self._peers.identity.copies_as:
            return None
        if backend.size > HOLES_MAX * backend.size_in_use:
            return None
        return cast("LmdbView", self._view).open_file()

    def work(self) -> None:
        """Have the next piece made, unless the reader is slow."""
        if not (self._working or self.blocked or self._sent or self._over):
            self.moved_ns = self._peers.node.state.now_ns
            self._working = True
            self._peers.node.ports.jobs.start(self._produce, self._produced)

    def _produce(self) -> tuple[bytes, bool]:
        """Worker: the next bytes, and whether they are the last."""
        if self._pieces is None:
            self._pieces = self._all()
        parts: list[bytes] = []
        size = 0
        for piece in self._pieces:
            parts.append(piece)
            size += len(piece)
            if size >= PIECE_BYTES:
                return b"".join(parts), False
        return b"".join(parts), True

    def _all(self) -> Iterator[bytes]:
        snapshot = self._message.snapshot
        assert snapshot is not None
        snapshot = replace(snapshot, data=self._v2.encode())
        self._head = frame(encode(replace(self._message, snapshot=snapshot)))
        yield self._head
        if self.file is not None:
            from corum.backend.copying import copy_of  # imported only for this backend

            meta = {schema.CONF_STATE: conf_state_json(snapshot.conf_state)}
            yield from copy_of(cast("LmdbView", self._view), self.file, meta)
        else:
            yield from image_at(self._view, snapshot).chunks(PIECE_BYTES)

    def _produced(self, result: Any) -> None:
        self._working = False
        if self._over:
            self._release()
        elif isinstance(result, BaseException):
            self.give_up(repr(result))
        else:
            data, last = result
            if not self._begun:
                self._begun, data = True, data[self._fed :]
            self.blocked = self._peers.wire.http_send(self.call, data) if data else False
            if last:
                self._sent = True
                self._peers.wire.http_finish(self.call)
            else:
                self.work()

    def feed(self, now_ns: int) -> None:
        """Keep the reader awake while the first piece is being made."""
        if self._begun or self._over or now_ns - self._fed_ns < FEED_NS:
            return
        self._fed_ns = now_ns
        if self._fed < len(self._head):
            self._peers.wire.http_send(self.call, self._head[self._fed : self._fed + 1])
            self._fed += 1

    def ask(self) -> None:
        """Ask the receiver whether it is still receiving. A large database takes its time once it
        is there."""
        self.moved_ns = self._peers.node.state.now_ns
        headers = self._peers.identity.headers(self._peers.peer_urls)
        self.peer.request("GET", RECEIVING, headers, b"", ASK_MS, self._answered)

    def _answered(self, status: int, headers: Headers, body: bytes) -> None:
        if status != 200 and not self._over:
            self.give_up("the member was lost")

    def give_up(self, why: str) -> None:
        """Break it off."""
        self._peers.calls.pop(self.call, None)
        self._peers.wire.http_abort(self.call)
        self._finish(False, why)

    def head(self, status: int, headers: Headers, now_ns: int) -> None:
        """Handle the head of the receiver's answer."""
        self._status = status

    def chunk(self, data: bytes, now_ns: int) -> None:
        """Why they refuse."""
        self._peers.wire.consume(self.call, len(data))

    def end(self, code: int, text: str, now_ns: int) -> None:
        """The answer is over."""
        ok = code == 0 and self._status in (200, 204)
        self._finish(ok, text or f"status {self._status}")

    def _finish(self, ok: bool, why: str) -> None:
        if not self._over:
            self._over = True
            if not self._working:
                self._release()
            self._ended(self, ok, why)

    def _release(self) -> None:
        if self.file is not None:
            self.file.close()
        self._view.close()


def image_at(view: View, snapshot: Snapshot) -> Image:
    """The bbolt file of a view, its meta bucket as of `snapshot`."""
    meta = {key: value for rows in view.bucket(schema.META).scan() for key, value in rows}
    meta[schema.CONSISTENT_INDEX] = schema.u64(snapshot.index)
    meta[schema.TERM] = schema.u64(snapshot.term)
    meta[schema.CONF_STATE] = conf_state_json(snapshot.conf_state)
    rows: list[Row] = sorted(meta.items())
    sources = [source_of(view, name) for name in schema.ETCD_BUCKETS if name != schema.META]
    return Image([*sources, Source(schema.META.encode(), lambda: iter([rows]))])
