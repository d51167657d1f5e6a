"""The owner of each call that sends many messages or waits for a long time."""

from __future__ import annotations


class Stream:
    """Owns one call. It is in `Streams.owners` until that call ends."""

    def blocked(self) -> None:
        """Pause sending, because the client reads too slowly."""

    def writable(self) -> None:
        """Resume sending, because the client has caught up."""

    def gone(self) -> None:
        """Clean up after the client has cancelled the call or disconnected."""

    def leaderless(self) -> None:
        """Handle several election timeouts without a leader."""

    def stopped(self) -> None:
        """Handle the shutdown of this member."""


_NOBODY = Stream()


class Streams:
    """Watches, range streams, snapshot downloads, locks and elections, by call id."""

    def __init__(self) -> None:
        self.owners: dict[int, Stream] = {}

    def of(self, call: int) -> Stream:
        """Return a call's owner. Events for other calls, such as ended ones, are ignored."""
        return self.owners.get(call, _NOBODY)

    def all(self) -> list[Stream]:
        """Return a copy of the owners, which may end their calls while it is iterated."""
        return list(self.owners.values())
