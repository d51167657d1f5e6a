"""A large deletion is made in steps, and nobody can tell."""

from contextlib import closing
from random import Random

import pytest

from corum.backend import schema
from corum.backend.lmdb_backend import LmdbBackend
from corum.backend.memory_backend import MemoryBackend
from corum.mvcc.guarded import guarded_put
from corum.mvcc.reads import RangeOptions
from corum.mvcc.store import Store
from corum.mvcc.txn import plan_of
from corum.mvcc.write import put_alone
from corum.pb import rpc
from corum.server.writes import operations as op
from corum.server.writes.apply import MANY_MESSAGES, Deferred
from corum.sim.__main__ import run
from support.lone_node import Lone

MANY = 8_000
DELETE = rpc.DeleteRangeRequest(key=b"k/", range_end=b"k0")
KEYS = [*(b"k%02d" % number for number in range(40)), b"k03" + bytes(600)]


def one_turn(member, operation, request, call):
    member.node.loop.begin(member.now_ns)
    member.node.proposals.add(operation, request.SerializeToString(), request, call)
    member.node.loop.end()


@pytest.mark.parametrize(
    ("operation", "asked", "deleted"),
    [
        (op.DELETE_RANGE, DELETE, lambda data: rpc.DeleteRangeResponse.FromString(data).deleted),
        (
            op.TXN,
            rpc.TxnRequest(success=[{"request_delete_range": DELETE}]),
            lambda data: (
                rpc.TxnResponse.FromString(data).responses[0].response_delete_range.deleted
            ),
        ),
        (op.LEASE_REVOKE, rpc.LeaseRevokeRequest(ID=7), None),
    ],
)
def test_a_later_put_is_answered_before_the_deletion(operation, asked, deleted):
    member = Lone()
    member.propose(op.LEASE_GRANT, rpc.LeaseGrantRequest(ID=7, TTL=60))
    puts = [{"request_put": {"key": b"k/%d" % n, "lease": 7}} for n in range(MANY)]
    member.propose(op.TXN, rpc.TxnRequest(success=puts))
    replies = member.transport.replies
    one_turn(member, operation, asked, 100)
    one_turn(member, op.PUT, rpc.PutRequest(key=b"other"), 101)
    assert rpc.PutResponse.FromString(replies[101]).header.revision == 4
    assert 100 not in replies
    member.turn()
    assert rpc.LeaseRevokeResponse.FromString(replies[100]).header.revision == 3
    assert deleted is None or deleted(replies[100]) == MANY
    assert (member.node.store.keys_total, member.node.lessor.lease_of(b"k/9")) == (1, 0)


def filled():
    member = Lone()
    puts = [{"request_put": {"key": b"k/%05d" % n, "value": b"v"}} for n in range(MANY)]
    member.propose(op.TXN, rpc.TxnRequest(success=puts))
    return member


def test_a_watcher_gets_a_deletion_in_one_response_while_puts_go_on():
    member = filled()
    member.node.watch.open(1, 0, 1 << 60)
    member.node.watch.create(1, b"k/", b"\0", prev_kv=True)
    one_turn(member, op.DELETE_RANGE, DELETE, 100)
    for call in range(101, 115):  # 8 turns find the keys, and 8 more encode the events
        one_turn(member, op.PUT, rpc.PutRequest(key=b"other"), call)
        assert call in member.transport.replies
        assert not member.transport.sent
    member.turn()
    deletion, puts = [rpc.WatchResponse.FromString(data) for _, data in member.transport.sent]
    found = [(event.kv.key, event.prev_kv.value) for event in deletion.events]
    assert found == [(b"k/%05d" % n, b"v") for n in range(MANY)]
    assert [event.kv.mod_revision for event in puts.events] == list(range(4, 18))


@pytest.mark.parametrize("start_revision", [0, 3])
def test_a_deletion_during_a_pause_of_notifications_reaches_watchers_whole(start_revision):
    member = filled()
    watch = member.node.watch
    for stream in (1, 2):
        watch.open(stream, 0, 1 << 60)
    for _ in range(MANY_MESSAGES):
        watch.create(2, b"other")
    member.propose(op.PUT, rpc.PutRequest(key=b"other"))  # the pause begins
    watch.create(1, b"k/", b"k0", start_revision=start_revision)
    member.propose(op.DELETE_RANGE, DELETE)
    member.turn(50)
    sent = [data for stream, data in member.transport.sent if stream == 1]
    assert [len(rpc.WatchResponse.FromString(data).events) for data in sent] == [MANY]


def test_reads_of_its_keys_wait_for_a_deletion_and_others_do_not():
    member = filled()
    ranges, replies = member.node.ranges, member.transport.replies
    one_turn(member, op.DELETE_RANGE, DELETE, 100)
    ranges.serve_key(101, b"k/07999")
    ranges.serve(102, rpc.RangeRequest(key=b"k/07", range_end=b"k/08"))
    ranges.read_txn(103, plan_of(rpc.TxnRequest(compare=[{"key": b"k/07999", "version": 0}])))
    ranges.serve_key(104, b"other")
    one_turn(member, op.PUT, rpc.PutRequest(key=b"other"), 105)
    assert {call for call in replies if call >= 100} == {104, 105}
    member.turn()
    assert [rpc.RangeResponse.FromString(replies[call]).count for call in (101, 102)] == [0, 0]
    assert rpc.TxnResponse.FromString(replies[103]).succeeded


def any_act(node, random):
    """Do one random thing to the node's store, and return what came of it."""
    applier, store = node.applier, node.store
    key, (start, end) = random.choice(KEYS), sorted(random.sample(KEYS, 2))
    span = {"key": start, "range_end": random.choice([end, end, end, b"\0", b""])}
    lease, past = random.choice([0, 7, 8]), max(store.revision - 2, store.compacted, 1)
    puts = [{"request_put": {"key": one, "lease": lease}} for one in random.sample(KEYS, 20)]
    mixed = random.sample([puts[0], {"request_delete_range": span}, {"request_range": span}], 2)
    create = rpc.TxnRequest(compare=[{"key": key}], success=[{"request_put": {"key": key}}])
    acts = [
        *[lambda: applier.txn(rpc.TxnRequest(success=puts))] * 3,
        *[lambda: applier.delete_range(rpc.DeleteRangeRequest(**span))] * 3,
        lambda: applier.delete_range(rpc.DeleteRangeRequest(**span, prev_kv=True)),
        lambda: applier.txn(rpc.TxnRequest(success=mixed)),
        lambda: applier.txn(rpc.TxnRequest(compare=[{"key": key}])),
        lambda: applier.txn(guarded_put(create)),
        lambda: applier.put((key, b"plain")),
        *[lambda: applier.lease_grant(rpc.LeaseGrantRequest(ID=lease, TTL=60))] * 2,
        lambda: applier.lease_revoke(rpc.LeaseRevokeRequest(ID=lease)),
        lambda: applier.compaction(rpc.CompactionRequest(revision=store.revision)),
        lambda: store.compaction and store.compaction.step(7),
        lambda: store.reads.unfinished and store.reads.unfinished.step(),
        lambda: store.get(key),
        lambda: store.kv_at(key, store.revision),
        lambda: store.range(start, end, RangeOptions(random.choice([0, past]), limit=2)),
        lambda: store.changes_since(max(past, store.compacted + 1), 1_000),
        lambda: store.hash_kv().run(),
        lambda: list(map(node.lessor.lease_of, KEYS)),
    ]
    return random.choice(acts)()


def history(seed):
    """Return the results of random acts and the rows at the end, and how many were deferred."""
    node, random, results, batch = Lone().node, Random(seed), [], None
    for index in range(100, 700):
        results.append(any_act(node, random))
        if batch is not None and random.random() < 0.3:
            assert batch.write() is None
            node.backend.committed(batch)
            batch = None
        elif batch is None and random.random() < 0.3:
            batch = node.backend.seal(index, 9)
    node.store.reads.settle()
    shown = [repr(one.response() if isinstance(one, Deferred) else one) for one in results]
    rows = [node.backend.range(name) for name in schema.BUCKETS]
    return [*shown, *rows], sum(isinstance(one, Deferred) for one in results)


def make_all_deletions_large(monkeypatch):
    monkeypatch.setattr("corum.mvcc.write.LARGE_DELETION", 1)
    monkeypatch.setattr("corum.mvcc.deletion_steps.STEP_KEYS", 1)


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_answers_and_rows_are_those_of_a_deletion_at_once(monkeypatch, long):
    monkeypatch.setattr("corum.mvcc.counts.SEGMENT", 2)
    monkeypatch.setattr("corum.mvcc.counts._WALK_MAX", 4)
    expected = [history(seed)[0] for seed in range(200 if long else 10)]
    make_all_deletions_large(monkeypatch)
    for seed, at_once in enumerate(expected):
        in_steps, deferred = history(seed)
        assert deferred > 10
        assert in_steps == at_once, seed


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_simulated_clusters_survive_faults_between_the_steps(monkeypatch, long):
    make_all_deletions_large(monkeypatch)
    monkeypatch.setattr("corum.mvcc.changes.LONG_REVISION", 1)
    monkeypatch.setattr("corum.mvcc.watch.SLICE_CHANGES", 1)
    for seed in range(150 if long else 4):
        assert run(seed, 3, False, 20, False)[2] == "", seed


def half_deleted(backend):
    store = Store(backend)
    write = store.begin(listed=False, defers=True)
    for number in range(MANY):
        write.put(b"k/%d" % number, b"")
    write.delete_all(b"k/", b"k0", is_last=True)
    write.end()
    assert not write.deferred.is_done
    return store


def test_a_commit_holds_the_whole_deletion(tmp_path):
    with closing(LmdbBackend(tmp_path / "db")) as backend:
        half_deleted(backend)
        assert backend.seal(1, 1).write() is None
    with closing(LmdbBackend(tmp_path / "db")) as backend:
        store = Store(backend)
        assert (store.revision, store.keys_total) == (2, 0)


def test_a_view_holds_the_whole_deletion(tmp_path):
    with closing(LmdbBackend(tmp_path / "db")) as backend:
        _, reads = half_deleted(backend).lend()
        assert reads.range(b"k/", b"k0").count == 0


def test_a_compaction_removes_the_deleted_keys():
    store = half_deleted(MemoryBackend())
    put_alone(store, b"other", b"")
    compaction = store.compact(3)
    assert any(compaction.step() for _ in range(100))
    assert len(store.backend.range(schema.KEY)) == 1


def test_a_key_is_not_deleted_twice():
    write = half_deleted(MemoryBackend()).begin()
    write.delete_keys([b"k/9"])
    assert write.end() == []
