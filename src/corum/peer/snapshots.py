"""Sends snapshots to other members (peer-wire §3). `receptions` receives them.

The Raft message carries the v2 store. The backend follows in chunks read from a view: as a raw copy
if the receiver supports that, else as a bbolt file.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, Final

from corum.backend import schema
from corum.backend.backend import Row, View
from corum.backend.bbolt import Image, Source, source_of
from corum.common.values import NS_PER_S
from corum.pb.codec.raft import encode_message
from corum.peer.codec import frame
from corum.peer.local import CapturedState, SnapshotSource
from corum.peer.receptions import RECEIVING
from corum.peer.rules import Headers
from corum.raft import Message, Snapshot
from corum.server.cluster.reconfiguration import conf_state_json
from corum.server.core.peering import PeerDurations
from corum.server.core.ports import Jobs

if TYPE_CHECKING:
    from corum.backend.backend import ViewCopy
    from corum.peer.links import Peer
    from corum.peer.port import Port

PIECE_BYTES: Final = 1 << 20
ASK_NS: Final = 5 * NS_PER_S
"""After this time without progress, a corum member is asked whether it is still receiving."""
STALLED_NS: Final = 20 * NS_PER_S
"""A transfer is aborted after this long without progress. The timeout doubles with each attempt, so
that a slow link or disk eventually succeeds."""
STALLED_MAX_NS: Final = 600 * NS_PER_S
"""The longest stall timeout, even if the receiver keeps confirming that it is saving."""
RETRY_NS: Final = NS_PER_S // 10
RETRY_MAX_NS: Final = 2 * NS_PER_S
"""The pause after a failed transfer doubles up to this."""
ASK_MS: Final = 5_000
FEED_NS: Final = 2 * NS_PER_S
"""Interval at which one byte is sent while the snapshot is prepared: Go etcd hangs up after 5 s of
silence."""
SENT_MAX: Final = 16
"""Limit on concurrent outgoing snapshots."""


@dataclass
class Backoff:
    """Retry delay and stall timeout for one member, which grow with failed transfers."""

    next_start_ns: int = 0
    pause_ns: int = RETRY_NS
    stalled_ns: int = STALLED_NS


class Outgoing:
    """Sends snapshots to other members."""

    def __init__(
        self, peers: Port, source: SnapshotSource, jobs: Jobs, durations: PeerDurations
    ) -> None:
        self._peers = peers
        self._source = source
        self._jobs = jobs
        self._durations = durations
        self._transfers: dict[int, Transfer] = {}
        self._backoffs: dict[int, Backoff] = {}

    def start(self, peer: Peer, message: Message) -> None:
        """Send this member's current state instead of the snapshot that Raft asked for."""
        is_due = self._peers.now_ns >= self._backoff(peer).next_start_ns
        state = self._source.capture() if is_due and len(self._transfers) < SENT_MAX else None
        if state is None:
            self._peers.snapshot_ended(peer.id, ok=False)
            return
        transfer = Transfer(self._peers, self._jobs, peer, message, state, self._ended)
        self._transfers[transfer.call] = transfer
        peer.statistics.snapshots_going += 1
        form = "bbolt" if transfer.file is None else "copy"
        self._peers.note(
            "sending database snapshot", peer.id, index=state.snapshot.index, form=form
        )
        transfer.work()

    def _backoff(self, peer: Peer) -> Backoff:
        return self._backoffs.setdefault(peer.id, Backoff())

    def _ended(self, transfer: Transfer, ok: bool, why: str) -> None:
        peer, now_ns = transfer.peer, self._peers.now_ns
        self._transfers.pop(transfer.call, None)
        self._source.release()
        peer.statistics.snapshots_going -= 1
        if ok:
            self._backoffs.pop(peer.id, None)
            peer.statistics.snapshots_sent += 1
            self._durations.snapshot_sent(peer.id, now_ns - transfer.started_ns)
            self._peers.note("sent database snapshot", peer.id)
        else:
            backoff = self._backoff(peer)
            backoff.next_start_ns = now_ns + backoff.pause_ns
            backoff.pause_ns = min(2 * backoff.pause_ns, RETRY_MAX_NS)
            peer.statistics.snapshots_lost += 1
            self._peers.note("failed to send database snapshot", peer.id, error=why)
            peer.copies_as = ""  # send a bbolt file next, in case the copy was the problem
            peer.failed(transfer.channel)
            self._peers.unreachable(peer.id)
        self._peers.snapshot_ended(peer.id, ok)

    def tick(self, now_ns: int) -> None:
        """Keep the receivers' connections alive, and abort stalled transfers."""
        for transfer in list(self._transfers.values()):
            transfer.feed(now_ns)
            backoff, waited_ns = self._backoff(transfer.peer), transfer.waited_ns(now_ns)
            if waited_ns > (STALLED_MAX_NS if transfer.is_being_saved else backoff.stalled_ns):
                backoff.stalled_ns = min(2 * backoff.stalled_ns, STALLED_MAX_NS)
                transfer.give_up(f"no progress for {waited_ns // NS_PER_S} s")
            elif waited_ns > ASK_NS and transfer.peer.is_corum:
                transfer.ask(now_ns)

    def writable(self, call: int) -> bool:
        """Resume a blocked transfer. Return False for other calls."""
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
        jobs: Jobs,
        peer: Peer,
        message: Message,
        state: CapturedState,
        ended: Callable[[Transfer, bool, str], None],
    ) -> None:
        self.peer = peer
        self.blocked = False
        self._peers = peers
        self._jobs = jobs
        self._message = replace(message, snapshot=state.snapshot)
        self._v2 = state.v2
        self._view = state.view
        self._ended = ended
        self._pieces: Iterator[bytes] | None = None
        self.file = None if state.omits_free_pages else self._open_file()
        """The database file, if the receiver takes a copy (`corum.backend.copying`)."""
        self._working = False
        self._sent = False
        self._over = False
        self._status = 0
        self._head = b""
        """The encoded Raft message, set by the worker."""
        self._fed = 0
        """The number of bytes of `_head` that `feed` has already sent."""
        self._begun = False
        """Whether the first chunk has been produced."""
        self._fed_ns = peers.now_ns
        self.started_ns = self.moved_ns = peers.now_ns
        headers = peers.identity.headers(peers.peer_urls)
        headers.append(("Content-Type", "application/octet-stream"))
        self.is_being_saved = False
        """Everything is sent, and the receiver has confirmed that it is working on it."""
        self._next_ask_ns = 0
        self.channel = peer.channel
        self.call = self.channel.http_request("POST", "/raft/snapshot", headers, None)
        peers.calls[self.call] = self

    def _open_file(self) -> ViewCopy | None:
        theirs = self.peer.copies_as
        if not theirs or theirs != self._peers.identity.copies_as:
            return None
        return self._view.open_copy()

    def work(self) -> None:
        """Produce the next chunk in a worker, unless the receiver is behind."""
        if not (self._working or self.blocked or self._sent or self._over):
            self._working = True
            self._jobs.start(self._produce, self._produced)

    def _produce(self) -> tuple[bytes, bool]:
        """Return the next chunk, and whether it is the last. Runs in a worker."""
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
        self._head = frame(encode_message(replace(self._message, snapshot=snapshot)))
        yield self._head
        if self.file is not None:
            meta = {schema.CONF_STATE: conf_state_json(snapshot.conf_state)}
            yield from self.file.chunks(meta)
        else:
            yield from image_at(self._view, snapshot).chunks(PIECE_BYTES)

    def _produced(self, result: Any) -> None:
        self._working = False
        self.moved_ns = self._peers.now_ns
        if self._over:
            self._release()
        elif isinstance(result, BaseException):
            self.give_up(repr(result))
        else:
            data, last = result
            self._view.renew(self._expired)
            if not self._begun:
                self._begun, data = True, data[self._fed :]
            self.blocked = self._peers.wire.http_send(self.call, data) if data else False
            if last:
                self._sent = True
                self._release()
                self._peers.wire.http_finish(self.call)
            else:
                self.work()

    def _expired(self) -> None:
        if self.blocked and not (self._sent or self._over):
            self.give_up("the member stopped reading")

    def feed(self, now_ns: int) -> None:
        """Send single bytes until the first chunk is ready, so the receiver does not time out."""
        if self._begun or self._over or now_ns - self._fed_ns < FEED_NS:
            return
        self._fed_ns = now_ns
        if self._fed < len(self._head):
            self._peers.wire.http_send(self.call, self._head[self._fed : self._fed + 1])
            self._fed += 1

    def waited_ns(self, now_ns: int) -> int:
        """Return how long the transfer has been waiting for the receiver."""
        return 0 if self._working else now_ns - self.moved_ns

    def ask(self, now_ns: int) -> None:
        """Ask the receiver whether it is still receiving: saving a large database takes time."""
        if now_ns >= self._next_ask_ns:
            self._next_ask_ns = now_ns + ASK_NS
            headers = self._peers.identity.headers(self._peers.peer_urls)
            self.peer.request("GET", RECEIVING, headers, b"", ASK_MS, self._answered)

    def _answered(self, status: int, headers: Headers, body: bytes) -> None:
        self.is_being_saved = self._sent and status == 200
        if status == 404 and not self._over:
            self.give_up("the member is not receiving it")

    def give_up(self, why: str) -> None:
        self._peers.calls.pop(self.call, None)
        self._peers.wire.http_abort(self.call)
        self._finish(False, why)

    def head(self, status: int, headers: Headers, now_ns: int) -> None:
        """Handle the head of the receiver's answer."""
        self._status = status

    def chunk(self, data: bytes, now_ns: int) -> None:
        """Discard the response body."""
        self._peers.wire.consume(self.call, len(data))

    def end(self, code: int, text: str, now_ns: int) -> None:
        """Finish the transfer according to the receiver's response."""
        ok = code == 0 and self._status in (200, 204)
        self._finish(ok, text or f"status {self._status}")

    def _finish(self, ok: bool, why: str) -> None:
        if not self._over:
            self._over = True
            if not (self._working or self._sent):
                self._release()
            self._ended(self, ok, why)

    def _release(self) -> None:
        if self.file is not None:
            self.file.close()
        self._view.close()


def image_at(view: View, snapshot: Snapshot) -> Image:
    """Build a bbolt image of the view, with the index, term and configuration of `snapshot`."""
    meta = {key: value for rows in view.bucket(schema.META).scan() for key, value in rows}
    meta[schema.CONSISTENT_INDEX] = schema.u64(snapshot.index)
    meta[schema.TERM] = schema.u64(snapshot.term)
    meta[schema.CONF_STATE] = conf_state_json(snapshot.conf_state)
    rows: list[Row] = sorted(meta.items())
    sources = [source_of(view, name) for name in schema.ETCD_BUCKETS if name != schema.META]
    return Image([*sources, Source(schema.META.encode(), lambda: iter([rows]))])
