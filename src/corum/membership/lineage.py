"""The link between a cluster that `corum recover` has made and the clusters that it replaces.

The new cluster keeps their ids in its database, and names them in its answers on the peer port. A
member that reads its own cluster's id there stops, so the old cluster cannot serve beside the new.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from contextlib import suppress
from typing import Any, Final

from corum.common.values import value
from corum.membership.bootstrap import BootstrapError
from corum.membership.members import Member

HEADER: Final = "x-corum-replaces"
STANDING_PATH: Final = "/members/standing"
"""GET describes a member's data. POST stops a member that has no leader, for a `Successor`."""
REPLACED_MAX: Final = 32
"""A cluster remembers this many of its predecessors."""


def format_ids(clusters: Iterable[int]) -> str:
    return ",".join(f"{cluster:x}" for cluster in clusters)


def parse_ids(text: str) -> tuple[int, ...]:
    """Return the ids in the output of `format_ids`, or none if the text is something else."""
    with suppress(ValueError):
        return tuple(int(word, 16) for word in text.split(",")[:REPLACED_MAX])
    return ()


@value
class Successor:
    """A recovered cluster."""

    cluster: int
    replaces: tuple[int, ...]
    members: tuple[Member, ...] = ()
    """Those that are known. The first has made the cluster."""

    def to_json(self) -> dict[str, object]:
        members = [json.loads(member.to_json()) for member in self.members]
        return {"cluster": self.cluster, "replaces": self.replaces, "members": members}

    @staticmethod
    def from_json(found: Any) -> Successor:
        """Raises ValueError."""
        try:
            members = tuple(Member.from_json(json.dumps(one)) for one in found["members"])
            return Successor(int(found["cluster"]), tuple(map(int, found["replaces"])), members)
        except (KeyError, TypeError, OverflowError) as error:
            raise ValueError(f"no successor: {error!r}") from None


class Replaced(BootstrapError):
    """This member's cluster has a successor."""

    def __init__(self, successor: Successor) -> None:
        text = f"`corum recover` has replaced this member's cluster by {successor.cluster:x}"
        super().__init__(text)
        self.successor = successor
