"""Reads past revisions that the cluster has not compacted yet."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator
from itertools import groupby
from typing import Final, Protocol

from corum._transport import RpcError
from corum.client import methods
from corum.client._sync.client import Client
from corum.client.errors import (
    ClientError,
    Compacted,
    Unavailable,
    WatchCanceled,
    compacted,
    from_status,
)
from corum.client.requests import key_range
from corum.client.results import KeyValue, key_value
from corum.common.values import value
from corum.pb import kv, rpc

_QUIET_S: Final = 0.5
_QUIET_ROUNDS_MAX: Final = 240


@value
class Change:
    """The change of one key in one revision. None means that the key does not exist."""

    key: bytes
    before: KeyValue | None
    after: KeyValue | None


class History(Protocol):
    """Gives access to past revisions of the keys below one prefix."""

    def keys_at(self, revision: int) -> Iterable[KeyValue]:
        """Yield the keys in order."""
        ...

    def changes_of(self, revision: int) -> list[Change]: ...

    def keys_changed_after(self, revision: int) -> Iterable[bytes]: ...


class ClusterHistory:
    """Implements `History`. Methods raise ClientError, such as Compacted."""

    def __init__(self, client: Client, prefix: bytes) -> None:
        self._client = client
        self._prefix = prefix
        header = client.range(prefix or b"\0", count_only=True).header
        self.newest, self.cluster_id = header.revision, f"{header.cluster_id:x}"

    def keys_at(self, revision: int) -> Iterator[KeyValue]:
        return self._client.scan(self._prefix, prefix=True, revision=revision)

    def changes_of(self, revision: int) -> list[Change]:
        self._read_at(revision)
        changes: dict[bytes, Change] = {}
        for event in self._events(revision, revision, prev_kv=True):
            before = key_value(event.prev_kv) if event.HasField("prev_kv") else None
            after = key_value(event.kv) if event.type == kv.Event.PUT else None
            if earlier := changes.get(event.kv.key):  # a transaction can delete a key and put it
                before = earlier.before
            changes[event.kv.key] = Change(event.kv.key, before, after)
        self._read_at(revision - 1)  # after a compaction, events lack their previous values
        return list(changes.values())

    def keys_changed_after(self, revision: int) -> Iterator[bytes]:
        return (event.kv.key for event in self._events(revision + 1, self.newest))

    def recent(self, limit: int) -> tuple[list[list[KeyValue]], int]:
        """Return the changes of the last revisions, newest first; a deletion has version 0.

        The second result is the compacted revision if the search has reached it, otherwise 0.
        """
        found: list[list[KeyValue]] = []
        last, width, oldest = self.newest, 10 * limit, 0
        while len(found) < limit and last >= max(oldest, 2):
            first = max(last - width, oldest, 2)
            pairs = (key_value(event.kv) for event in self._events(first, last))
            revisions = (list(same) for _, same in groupby(pairs, lambda pair: pair.mod_revision))
            try:
                found += reversed(deque(revisions, maxlen=limit - len(found)))
            except Compacted as error:
                oldest = max(error.revision, first + 1)
            else:
                last, width = first - 1, 10 * width
        return found, oldest if len(found) < limit else 0

    def _read_at(self, revision: int) -> int:
        """Check that a revision can be read, and return the newest."""
        key = self._prefix or b"\0"
        return self._client.range(key, revision=revision, count_only=True).header.revision

    def _events(self, first: int, last: int, *, prev_kv: bool = False) -> Iterator[kv.Event]:
        """Yield the events of revisions `first` to `last`.

        A broken stream is resumed if it made progress, because the client aborts streams that
        overflow its buffer.
        """
        key, end = key_range(self._prefix, None, prefix=True)
        while max(first, 2) <= last:
            create = rpc.WatchCreateRequest(
                key=key, range_end=end, start_revision=first, prev_kv=prev_kv
            )
            try:
                for response in self._responses(create):
                    if events := response.events:
                        yield from (event for event in events if event.kv.mod_revision <= last)
                        first = events[-1].kv.mod_revision + 1
                    if first > last or (not events and response.header.revision >= last):
                        return
            except ClientError:
                if first == create.start_revision:
                    raise

    def _responses(self, create: rpc.WatchCreateRequest) -> Iterator[rpc.WatchResponse]:
        """Yield responses with events, and ask for a progress notice whenever there are none.

        It pauses before asking, because old etcd releases answer before a watch has caught up.
        """
        progress = rpc.WatchRequest(progress_request=rpc.WatchProgressRequest())
        self._read_at(0)  # a read renews an expired token; a stream does not
        stream, quiet_rounds = self._client.session.stream(methods.WATCH), 0
        try:
            stream.send(rpc.WatchRequest(create_request=create).SerializeToString())
            while quiet_rounds < _QUIET_ROUNDS_MAX:
                try:
                    message = stream.receive(_QUIET_S)
                except TimeoutError:
                    quiet_rounds += 1
                    stream.send(progress.SerializeToString())
                    continue
                if message is None:
                    break
                response, quiet_rounds = methods.WATCH.decode(message), 0
                if response.compact_revision:
                    raise compacted(response.compact_revision)
                if response.canceled:
                    raise WatchCanceled(response.cancel_reason)
                if not response.created:
                    yield response
            raise Unavailable("the member did not send its history; try again")
        except RpcError as error:
            raise from_status(error.code, error.text) from None
        finally:
            stream.cancel()
