"""A sole member with a damaged value fails the calls that need it, and nothing else."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

import corum
from corum.client import requests
from corum.client.errors import ClientError
from corum.daemon import notes
from corum.wal import DataDir
from support.waiting import until

VALUE = "a value that the disk alters;" * 300


@contextmanager
def started(data: DataDir) -> Iterator[corum.Client]:
    with corum.Member(data.path) as member, corum.Client(member.endpoint) as client:
        yield client


@pytest.fixture
def data(tmp_path: Path) -> DataDir:
    """The key "damaged" has a damaged value at revision 2."""
    data = DataDir(tmp_path)
    with started(data) as client:
        client.put("damaged", VALUE)
        client.put("intact", "value")
    data.backend.write_bytes(data.backend.read_bytes().replace(b"disk alters", b"disk Alters", 1))
    return data


CALLS: dict[str, Callable[[corum.Client], object]] = {
    "get": lambda client: client.get("damaged"),
    "range": lambda client: list(client.range("", prefix=True)),
    "compare": lambda client: client.txn(
        [requests.value("damaged") == VALUE], [requests.put("intact", "new")]
    ),
    "hash": lambda client: client.hash_kv(),
    "defragment": lambda client: client.defragment(),
    "watch": lambda client: next(iter(client.watch("damaged", revision=1))),
}


@pytest.mark.parametrize("name", CALLS)
def test_a_call_that_needs_the_damage_fails_and_the_member_starts_again(
    data: DataDir, name: str
) -> None:
    with started(data) as client:
        with pytest.raises(ClientError, match="damaged on this member"):
            CALLS[name](client)
        client.put("other", "value")
        until(lambda: notes.DAMAGED.read(data))
    with started(data) as client:
        assert [client.get(key).value for key in ("intact", "other")] == [b"value"] * 2
    assert notes.DAMAGED.read(data)


def test_a_write_is_applied_although_its_answer_is_lost(data: DataDir) -> None:
    with started(data) as client:
        watch = client.watch("damaged", prev_kv=True, revision=4)
        steps = [requests.put("first", "1"), requests.get("damaged"), requests.put("last", "2")]
        with pytest.raises(ClientError, match="was applied"):
            client.txn([], steps)
        with pytest.raises(ClientError, match="was applied"):
            client.put("damaged", "new", prev_kv=True)
        assert [client.get(key).value for key in ("first", "last", "damaged")] == [
            *(b"1", b"2", b"new")
        ]
        with pytest.raises(ClientError, match="damaged on this member"):
            next(iter(watch))


def test_a_compaction_waits_and_the_next_start_drops_the_compacted_damage(data: DataDir) -> None:
    with started(data) as client:
        client.put("deleted", "value")
        client.delete("deleted")
        revision = client.put("damaged", "new").header.revision
        client.put("intact", "newer")
        with pytest.raises(ClientError, match="frees no space"):
            client.compact(revision, physical=True)
        until(lambda: notes.DAMAGED.read(data))
    with started(data) as client:
        assert [pair.value for pair in client.range("", prefix=True)] == [b"new", b"newer"]
        assert client.get("intact", revision=revision).value == b"value"
        client.defragment()
    assert not notes.DAMAGED.read(data)
