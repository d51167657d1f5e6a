"""Waiting for keys without a session: until something is put, or deleted."""

from __future__ import annotations

from contextlib import aclosing
from typing import TYPE_CHECKING

from corum.client.errors import Canceled, Compacted
from corum.recipes.errors import RecipeError

if TYPE_CHECKING:
    from corum.client._async.client import AsyncClient
    from corum.client.deadline import Deadline
    from corum.client.results import Event


def require_real_time(client: object) -> None:
    """Raise RecipeError for a SimulatedEtcd, on which nothing can wait or run in the background."""
    if any(kind.__name__ == "SimulatedEtcd" for kind in type(client).__mro__):
        raise RecipeError(
            "this recipe waits or runs in the background, but time in a simulated cluster passes "
            "only inside its calls: test it with corum.Member or corum.LocalCluster"
        )


async def wait_change(
    client: AsyncClient,
    key: bytes,
    after: int,
    deadline: Deadline,
    *,
    prefix: bool = False,
    puts: bool = True,
    deletes: bool = True,
) -> tuple[Event, ...]:
    """Wait for the first events after revision `after`, and return them. Raises TimeoutError.

    Returns () if that revision is compacted; the caller must then read again.
    """
    require_real_time(client)
    watch = client.watch(key, prefix=prefix, revision=after + 1, puts=puts, deletes=deletes)
    async with aclosing(watch.follows_read()):
        try:
            with deadline:
                events = await watch.receive(deadline.left_s())
        except Compacted:
            return ()
    if not events:
        raise Canceled("the client was closed")
    return events
