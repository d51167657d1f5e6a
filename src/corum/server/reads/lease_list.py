"""Encodes the list of all leases.

A worker runs this for long lists. It is not compiled, and sorts in pieces, because neither compiled
code nor one long sort would let the loop's thread run in between.
"""

from __future__ import annotations

from heapq import merge
from typing import Final

from corum.lease import Lease
from corum.pb.codec.responses import listed_lease

SORTED_AT_ONCE: Final = 5_000


def lease_list(leases: list[Lease], header: bytes) -> bytes:
    """Encode a LeaseLeasesResponse, sorted by expiry time and then by id."""
    pieces = [
        sorted([(lease.deadline_ns or 0, lease.id) for lease in leases[at : at + SORTED_AT_ONCE]])
        for at in range(0, len(leases), SORTED_AT_ONCE)
    ]
    return header + b"".join([listed_lease(lease) for _, lease in merge(*pieces)])
