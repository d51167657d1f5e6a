"""The slices of long reads interleave with writes and compactions, and die with their member."""

from __future__ import annotations

import pytest

from corum.backend.thresholds import SMALL
from corum.common.values import NS_PER_S
from corum.pb import rpc
from corum.sim.workloads.sessions import Client, Operation

from .scenes import Scene

KEYS = 400
EVERYTHING = rpc.RangeRequest(key=b"k", range_end=b"l")
READS = {
    "KV/Range": EVERYTHING,
    "KV/Txn": rpc.TxnRequest(success=[{"request_range": EVERYTHING}]),
    "Maintenance/HashKV": rpc.HashKVRequest(),
}
SLICE = "job: after Sliced.run_slice"


def rewrite(value: bytes) -> rpc.TxnRequest:
    puts = [{"request_put": {"key": b"k%03d" % n, "value": value}} for n in range(KEYS)]
    return rpc.TxnRequest(success=puts)


def filled() -> Scene:
    scene = Scene(thresholds=SMALL, txn_ops_max=KEYS)
    for value in (b"first", b"old"):
        written = scene.ask("KV/Txn", rewrite(value))
    assert scene.ask("KV/Compact", rpc.CompactionRequest(revision=written.revision)).succeeded
    scene.wait(5)
    return scene


def begin(scene: Scene, name: str) -> list[Operation]:
    """Return once the read has begun its slices. The list receives its answer."""
    answers: list[Operation] = []
    Client(scene.world, scene.member.network, "reader", []).ask(name, READS[name])(answers.append)
    holds = scene.member.node.stores.kv.holds
    assert scene.world.run_until(lambda: holds.any_before(KEYS), NS_PER_S)
    return answers


@pytest.mark.parametrize("name", READS)
def test_a_long_read_finishes_at_its_revision_beside_a_write_and_a_compaction(name: str) -> None:
    scene = filled()
    expected = scene.ask(name, READS[name]).response
    answers = begin(scene, name)
    written = scene.put(b"k%03d" % (KEYS - 1), b"new")
    assert scene.ask("KV/Compact", rpc.CompactionRequest(revision=written.revision)).succeeded
    assert not answers, "both came between two slices"
    scene.wait(5)
    assert [answer.response for answer in answers] == [expected]
    assert scene.member.node.stores.kv.compaction is None


@pytest.mark.parametrize("name", READS)
def test_a_read_whose_member_dies_between_two_slices_can_be_repeated(name: str) -> None:
    scene = filled()
    expected = scene.ask(name, READS[name]).response
    answers = begin(scene, name)
    scene.member.crash_at[SLICE] = 3
    scene.wait(5)
    assert [answer.succeeded for answer in answers] == [False]
    again = scene.ask(name, READS[name]).response
    again.header.raft_term = expected.header.raft_term
    assert again == expected
