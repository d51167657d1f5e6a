"""The reads behind the health probes."""

from pathlib import Path

import pytest

from corum.backend import BackendCorrupt, schema
from corum.server.assembly import services_of
from support.lone_node import Lone


class Damaged:
    def get(self, key: bytes) -> bytes:
        raise BackendCorrupt(Path("db.lmdb"), "a page is damaged")


@pytest.mark.parametrize("serializable", [True, False])
def test_a_probe_fails_if_the_store_cannot_be_read(serializable: bool) -> None:
    lone = Lone()
    monitoring = services_of(lone.node).monitoring
    results: list[str | None] = []

    def probe() -> None:
        monitoring.read(serializable, results.append)

    lone.turn(0, probe)
    lone.backend.buckets[schema.CURRENT].committed(Damaged())
    lone.turn(0, probe)
    assert results == [None, "db.lmdb is damaged: a page is damaged"]
