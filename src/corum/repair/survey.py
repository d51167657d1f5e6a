"""The copies of a cluster's data that one machine can see."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from corum.apps.backup.times import format_time
from corum.common.plain_text import printable, table
from corum.common.values import value
from corum.membership.copies import Copy
from corum.membership.members import Member

BACKUP: Final = "backup"
COLUMNS: Final = ("COPY", "STATE", "CLUSTER", "REVISION", "TIME")


@value
class Survey:
    local: Copy
    others: Mapping[str, Copy]
    """By peer URL."""
    silent: tuple[Member, ...] = ()
    backups: tuple[Copy, ...] = ()
    """The point to restore, and then the ends of timelines whose data was replaced."""
    live: str = ""
    """Names a member that has a quorum, if there is one."""
    store_error: str = ""
    unrelated: tuple[Copy, ...] = ()
    """Members of unrelated clusters with a quorum, at addresses that this cluster has used."""
    given: tuple[Copy, ...] = ()
    """A file or directory that the user has named."""
    has_moved: bool = False
    """Whether the local data lists this member at another address."""

    @property
    def machines(self) -> list[Copy]:
        return [self.local, *self.others.values()]

    @property
    def copies(self) -> list[Copy]:
        found = (*self.machines, *self.backups, *self.given)
        return [one for one in found if one.cluster or one.revision]

    @property
    def is_recovered(self) -> bool:
        """Whether this machine has the data of a recovery, and has yet to start on it."""
        own = self.local
        return bool(own.successor and own.successor.cluster == own.cluster and own.index == 1)

    def table(self) -> str:
        rows = [_row(self.local, " (here)"), *map(_row, self.others.values())]
        rows += [(name_of(member), "no answer", "", "", "") for member in self.silent]
        rows += [(one.name, "unrelated", f"{one.cluster:x}", "", "") for one in self.unrelated]
        unread = [(BACKUP, "unreadable", "", "", "")] * bool(self.store_error)
        rows = [COLUMNS, *sorted(rows), *map(_row, (*self.backups, *self.given)), *unread]
        return table([tuple(map(printable, row)) for row in rows])


def name_of(member: Member) -> str:
    return member.name or ",".join(member.peer_urls)


def is_unrelated(member: Copy, known: Sequence[Copy], own_url: str) -> bool:
    """Whether a member's cluster shares nothing with the `known` copies, or with this machine."""
    is_listed = any(own_url in one.peer_urls for one in member.members)
    has_origin = any(one.cluster for one in known) and member.cluster != 0
    return has_origin and not is_listed and not any(map(member.is_related_to, known))


def silent_among(listed: Sequence[Member], answered: Sequence[Copy]) -> tuple[Member, ...]:
    """Return the members that have not answered, each once. `listed` has none at a URL that has."""
    names = {one.name for one in answered}
    found: list[Member] = []
    for member in listed:
        is_known = member.name in names or any(member.id == one.member != 0 for one in answered)
        urls = set(member.peer_urls)
        if not is_known and all(urls.isdisjoint(one.peer_urls) for one in found):
            found.append(member)
            names.add(name_of(member))
    return tuple(found)


def _row(copy: Copy, mark: str = "") -> tuple[str, ...]:
    if not copy.cluster and not copy.revision:
        return copy.name + mark, "damaged" if copy.fault else "no data", "", "", ""
    state = {"foreign": "running", "backup": "saved"}.get(copy.state, copy.state)
    state += ", learner" * copy.is_learner + ", damaged" * bool(copy.fault)
    revision = f"{copy.revision or '?'}" + f" +{copy.unapplied} logged" * bool(copy.unapplied)
    time = format_time(copy.time_ns) if copy.time_ns else "?"
    return copy.name + mark, state, f"{copy.cluster:x}" if copy.cluster else "?", revision, time
