"""The content of a copy of the database during a compaction."""

from __future__ import annotations

from random import Random

import pytest

from corum.backend import schema
from corum.backend.memory_backend import MemoryBackend
from corum.mvcc.rebuild import rebuild_index
from corum.mvcc.revision import TOMBSTONE, stored_key
from corum.mvcc.store import Store


def copied(store: Store) -> Store:
    """A store made of another one's `key` and `meta` buckets, as a member gets them."""
    backend = MemoryBackend()
    for name in (schema.KEY, schema.META):
        backend.bucket(name).pending.update(store.backend.range(name))
    rebuild_index(backend)
    return Store(backend)


def alive(store: Store, keys: list[bytes]) -> list[bytes]:
    return [key for key in keys if store.get(key) is not None]


@pytest.mark.parametrize("seed", range(20))
def test_no_deleted_key_is_alive_in_a_copy_made_during_a_compaction(seed: int) -> None:
    """Puts are deleted before their tombstones, for any slice size."""
    rng = Random(seed)
    store, keys = Store(MemoryBackend()), [b"k%d" % n for n in range(4)]

    def change() -> None:
        write = store.begin()
        key = rng.choice(keys)
        if rng.random() < 0.4:
            write.delete_range(key)
        else:
            write.put(key, b"v", 0)
        write.end()

    for _ in range(40):
        change()
    store.compact(rng.randint(2, store.revision))
    compaction = store.compaction
    assert compaction is not None
    while not compaction.step(rng.choice((1, 2, 5))):
        if rng.random() < 0.3:
            change()
        copy = copied(store)
        assert alive(copy, keys) == alive(store, keys)
        while copy.compaction is not None:
            copy.compaction.step(1)
        assert alive(copy, keys) == alive(store, keys)


@pytest.mark.parametrize("steps", range(4))
def test_a_key_put_again_during_a_compaction_leaves_no_old_put(steps: int) -> None:
    """A put before a tombstone up to the compacted revision C is deleted, however far the
    compaction has got when the key is put again.

    The tombstone at C stays.
    """
    store = Store(MemoryBackend())

    def put() -> None:
        write = store.begin()
        write.put(b"k", b"v")
        write.end()

    put()
    write = store.begin()
    write.delete_range(b"k")
    write.end()
    compaction = store.compact(store.revision)
    for _ in range(steps):
        compaction.step()
    put()
    while store.compaction is not None:
        store.compaction.step()
    kept = [stored_key(3, 0) + TOMBSTONE, stored_key(4, 0)]
    assert [stored for stored, _ in store.backend.range(schema.KEY)] == kept
