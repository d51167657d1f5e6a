"""A follower that catches up stays within a quota that the others never reached."""

from __future__ import annotations

import pytest

from corum.common.values import MIB, NS_PER_MS, NS_PER_S
from corum.pb import rpc
from corum.server import drive
from corum.server.upkeep import compaction_wait
from corum.sim.environment.machines import Machine, url_of

from .cluster_scenes import ClusterScene
from .test_read_replicas import with_replica

QUOTA_BYTES = MIB
VALUE = bytes(50_000)


def write_and_compact(scene: ClusterScene, puts: int) -> None:
    for _ in range(puts):
        scene.put(b"k", VALUE)
    revision = scene.leader.node.stores.kv.revision
    request = rpc.CompactionRequest(revision=revision)
    assert scene.ask(scene.leader, "KV/Compact", request).succeeded


def behind(*, is_paused: bool = False, **options: int) -> tuple[ClusterScene, Machine]:
    """Return a cluster, and a follower that is about to get more history than fits.

    A paused follower finds it in its socket, in messages that do not show their age.
    """
    scene = ClusterScene(segment_bytes=8 * MIB, quota_bytes=QUOTA_BYTES, **options)
    follower = scene.followers[0]
    if is_paused:
        follower.pause(3_600 * NS_PER_S)
    else:
        scene.cut_off(follower)
    for _ in range(15):
        write_and_compact(scene, 2)
        scene.until(lambda: scene.leader.node.stores.kv.compaction is None, "still compacting")
    scene.heal()
    follower.go_on()
    return scene, follower


@pytest.mark.parametrize("is_paused", [False, True])
def test_old_entries_wait_for_their_compactions(is_paused: bool) -> None:
    scene, follower = behind(is_paused=is_paused)
    answers, sizes = scene.puts([follower], every_ms=20, for_ms=2_000), []

    def has_caught_up() -> bool:
        sizes.append(follower.node.context.backend.size_in_use)
        return len(answers) == 100

    scene.until(has_caught_up, "the follower does not catch up")
    assert max(sizes) < QUOTA_BYTES * 3 // 4
    assert [answer.text for answer in answers if not answer.succeeded] == []
    scene.converge()


def test_a_follower_that_restarts_while_it_waits_stays_within_the_quota() -> None:
    scene, follower = behind(compaction_rows=1, compaction_pause_ns=100 * NS_PER_MS)
    scene.until(lambda: follower.node.state.awaits_compaction, "the follower does not wait")
    scene.wait(0.5)
    follower.crash(power=False)
    scene.until(lambda: follower.is_up, "the follower does not start")
    state, sizes = follower.node.state, []
    assert state.first_commit - state.consistent_index > 30

    def has_caught_up() -> bool:
        sizes.append(follower.node.context.backend.size_in_use)
        return state.published and follower.node.stores.kv.compaction is None

    scene.until(has_caught_up, "the follower does not catch up")
    assert max(sizes) < QUOTA_BYTES * 3 // 4
    scene.converge()


def test_a_waiting_follower_applies_everything_once_it_leads() -> None:
    scene, follower = behind(compaction_rows=1, compaction_pause_ns=100 * NS_PER_MS)
    state = follower.node.state
    scene.until(lambda: state.awaits_compaction, "the follower does not wait")
    assert follower.node.loop.wait_ms(state.now_ns) > 0
    scene.leader.node.raft.transfer_leader(follower.node.raft.id)
    scene.until(lambda: state.is_leader, "the follower does not lead")
    assert scene.get(b"k", at=follower) == VALUE
    assert follower.node.stores.kv.compaction is not None


def test_a_waiting_follower_is_not_healthy() -> None:
    scene, follower = behind(compaction_rows=1, compaction_pause_ns=500 * NS_PER_MS)
    state, probes = follower.node.state, []
    scene.until(lambda: state.awaits_compaction, "the follower does not wait")
    follower.post(lambda: follower.services.monitoring.read(False, probes.append))
    scene.until(lambda: bool(probes), "no answer")
    assert probes != [None] or state.applied_index == state.committed


def test_a_waiting_replica_turns_clients_away() -> None:
    scene, replica = with_replica(
        quota_bytes=QUOTA_BYTES, compaction_rows=1, compaction_pause_ns=NS_PER_S
    )
    state = replica.node.state
    replica.pause(NS_PER_S)
    for _ in range(4):
        write_and_compact(scene, 3)
    scene.until(lambda: state.awaits_compaction, "the replica does not wait")
    assert not state.is_behind
    scene.until(lambda: state.is_behind or state.applied_index == state.committed, "it hangs")
    assert state.is_behind


@pytest.mark.parametrize(("quota_bytes", "compactions", "puts"), [
    (QUOTA_BYTES, 3, 1), (QUOTA_BYTES, 1, 8), (QUOTA_BYTES, 3, 8), (-1, 3, 8),
])  # fmt: skip
def test_slow_compactions_alone_delay_no_entry(
    quota_bytes: int, compactions: int, puts: int
) -> None:
    scene = ClusterScene(
        segment_bytes=8 * MIB,
        quota_bytes=quota_bytes,
        compaction_rows=1,
        compaction_pause_ns=60 * NS_PER_S,
    )
    follower = scene.followers[0]
    for _ in range(compactions):
        write_and_compact(scene, 1)
    for _ in range(puts):
        scene.put(b"k", VALUE, at=follower)
    assert follower.node.stores.kv.compaction is not None


def test_a_follower_catches_up_although_compactions_stay_slow() -> None:
    scene = ClusterScene(
        segment_bytes=8 * MIB,
        quota_bytes=2 * QUOTA_BYTES,
        compaction_rows=1,
        compaction_pause_ns=200 * NS_PER_MS,
    )
    follower = scene.followers[0]
    state, waited, lags = follower.node.state, False, []
    follower.pause(4 * NS_PER_S)
    for _ in range(40):
        write_and_compact(scene, 1)
        scene.wait(0.3)
        waited |= state.awaits_compaction
        lags.append(scene.leader.node.state.applied_index - state.applied_index)
    assert waited
    assert lags[-5:] == [0] * 5, lags


@pytest.mark.interpreted
def test_more_history_than_a_follower_holds_stays_within_the_quota(monkeypatch) -> None:
    limit_unapplied(monkeypatch, MIB // 4)
    test_old_entries_wait_for_their_compactions(is_paused=False)


def limit_unapplied(monkeypatch: pytest.MonkeyPatch, size: int) -> None:
    for module in (drive, compaction_wait):
        monkeypatch.setattr(module, "UNAPPLIED_BYTES_MAX", size)


def make_wait(scene: ClusterScene, follower: Machine) -> None:
    follower.pause(3_600 * NS_PER_S)
    for _ in range(6):
        write_and_compact(scene, 4)
    follower.go_on()
    scene.until(lambda: follower.node.state.awaits_compaction, "the follower does not wait")


def with_waiting_follower() -> ClusterScene:
    scene = ClusterScene(
        segment_bytes=8 * MIB,
        quota_bytes=4 * QUOTA_BYTES,
        compaction_rows=1,
        compaction_pause_ns=60 * NS_PER_S,
    )
    make_wait(scene, scene.followers[0])
    return scene


def update_member(scene: ClusterScene, member: Machine) -> None:
    update = rpc.MemberUpdateRequest(ID=member.node.raft.id, peerURLs=[url_of(member.name)])
    assert scene.ask(scene.leader, "Cluster/MemberUpdate", update).succeeded
    scene.wait(1)


def test_followers_that_all_wait_before_a_change_of_members_elect_a_leader() -> None:
    scene = with_waiting_follower()
    make_wait(scene, scene.followers[1])
    states = [one.node.state for one in scene.followers]
    update_member(scene, scene.leader)
    scene.cut_off(scene.leader)
    scene.until(lambda: any(one.is_leader for one in states), "nobody leads", within_s=10)


def test_a_waiting_follower_leads_once_all_others_are_removed() -> None:
    scene = with_waiting_follower()
    leader, (follower, other) = scene.leader, scene.followers
    scene.wait(6)
    for member in (other, leader):
        scene.ask(leader, "Cluster/MemberRemove", rpc.MemberRemoveRequest(ID=member.node.raft.id))
    scene.wait(1)
    scene.cut_off(leader)  # a removed leader of Go's etcd exits now
    scene.until(lambda: follower.node.state.is_leader, "nobody leads", within_s=10)


def test_a_waiting_follower_counts_only_new_members_that_answer() -> None:
    scene = with_waiting_follower()
    leader, (follower, other) = scene.leader, scene.followers
    scene.wait(6)
    removal = rpc.MemberRemoveRequest(ID=other.node.raft.id)
    assert scene.ask(leader, "Cluster/MemberRemove", removal).succeeded
    other = scene.add(learner=False)
    scene.wait(5)
    scene.cut_off(follower)
    scene.wait(10)
    assert follower.node.state.awaits_compaction
    scene.heal()
    scene.wait(10)
    scene.cut_off(other)
    scene.put(b"k", b"the other member lacks this")
    scene.heal()
    scene.cut_off(leader)
    scene.until(lambda: follower.node.state.is_leader, "nobody leads", within_s=10)


@pytest.mark.parametrize("minority", [True, False], ids=["in a minority", "from the leader"])
def test_a_follower_that_is_cut_off_keeps_waiting_and_names_no_leader(minority: bool) -> None:
    scene, follower = behind(members=5, compaction_rows=1, compaction_pause_ns=NS_PER_S)
    scene.until(lambda: follower.node.state.awaits_compaction, "the follower does not wait")
    leader, followers = scene.leader, scene.followers
    update_member(scene, leader)
    away = [leader, *followers[2:]] if minority else [leader]
    links = [(one.name, other.name) for one in followers[:2] for other in away]
    scene.cluster.fabric.cut_links([*links, *[(to, sender) for sender, to in links]])
    scene.wait(10)
    assert follower.node.state.awaits_compaction
    assert not follower.node.raft.leader


@pytest.mark.parametrize("restarts", [False, True])
def test_a_waiting_follower_applies_a_change_of_members_only_to_be_elected(restarts: bool) -> None:
    scene = with_waiting_follower()
    leader, (follower, other) = scene.leader, scene.followers
    for _ in range(6):
        write_and_compact(scene, 4)
    scene.cut_off(other)
    update_member(scene, other)
    if restarts:
        follower.crash(power=False)
        scene.until(lambda: follower.is_up, "the follower does not start")
    scene.wait(10)
    state = follower.node.state
    assert (state.awaits_compaction, state.replaying) == (True, restarts)
    scene.cut_off(follower)  # the others may have a leader, for all it knows
    scene.wait(10)
    assert (state.awaits_compaction, state.replaying) == (True, restarts)
    scene.heal()
    scene.cut_off(leader)
    scene.until(lambda: state.is_leader, "nobody leads", within_s=10)


@pytest.fixture
def waiting(monkeypatch: pytest.MonkeyPatch) -> ClusterScene:
    """A cluster whose first follower waits, and holds at most 4 MiB of entries."""
    limit_unapplied(monkeypatch, 4 * MIB)
    return with_waiting_follower()


def commit_large_entries(scene: ClusterScene, count: int) -> None:
    for _ in range(count):
        request = rpc.DeleteRangeRequest(key=VALUE)  # it needs no space
        assert scene.ask(scene.leader, "KV/DeleteRange", request, within_s=1).succeeded


@pytest.mark.interpreted
@pytest.mark.parametrize("trouble", [ClusterScene.cut_off, make_wait])
def test_a_waiting_follower_never_holds_up_its_quorum(waiting: ClusterScene, trouble) -> None:
    follower, other = waiting.followers
    trouble(waiting, other)
    waiting.wait(1)
    assert follower.node.state.awaits_compaction
    commit_large_entries(waiting, 100)


@pytest.mark.interpreted
def test_a_waiting_follower_is_ready_for_the_failure_of_another(waiting: ClusterScene) -> None:
    """A member whose log hangs stays connected, so nothing tells the follower that it is needed."""
    follower, other = waiting.followers
    pair = (follower.name, waiting.leader.name)
    waiting.cluster.fabric.cut_links([pair, pair[::-1]])
    waiting.cluster.fabric.break_between(*pair)
    commit_large_entries(waiting, 300)
    waiting.heal()
    waiting.wait(5)
    other.log_hangs_until_ns = waiting.world.now_ns + 3_600 * NS_PER_S
    commit_large_entries(waiting, 1)


def test_the_alarm_of_a_restarted_member_ends_while_another_voter_is_down() -> None:
    scene = ClusterScene(recovers_space=True)
    member, other = scene.followers
    scene.cut_off(other)
    member.crash(power=False)  # it forgets which program the other runs
    scene.until(lambda: member.is_up and member.node.state.published, "it does not start")
    alarm = rpc.AlarmRequest(action="ACTIVATE", memberID=member.node.raft.id, alarm="NOSPACE")
    assert scene.ask(member, "Maintenance/Alarm", alarm).succeeded
    scene.until(lambda: not member.node.stores.alarms.no_space, "writes stay refused")
