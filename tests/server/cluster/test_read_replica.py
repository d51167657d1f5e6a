"""A read replica leaves the rotation while its probes are slow, and returns after a quick one."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from corum import errors
from corum.server.cluster.read_replica import CAUGHT_UP_NS, HOLD_NS, LAG_NS, PAUSE_NS, ReadReplica
from support.stage import ME, SECOND, Stage, taken

pytestmark = pytest.mark.interpreted
LIMIT_NS = LAG_NS + SECOND


def replica() -> tuple[Stage, ReadReplica, Mock]:
    stage, reads = Stage(learners=[ME], is_replica=True).set(leader=2, is_leader=False), Mock()
    stage.raft = Mock(election_elapsed=0)
    return stage, ReadReplica(stage, reads), reads


def lagging() -> tuple[Stage, ReadReplica, Mock]:
    stage, part, reads = replica()
    stage.tick(part, SECOND, SECOND + LIMIT_NS)
    assert not stage.state.is_behind
    stage.tick(part, SECOND + LIMIT_NS + 1, SECOND + LIMIT_NS + 2)
    assert (stage.state.is_behind, taken(stage.replica_lags)) == (True, [(True,)])
    assert stage.said() == ["this read replica lags or is cut off"]
    return stage, part, reads


def test_one_probe_runs_at_a_time_with_pauses_and_only_after_the_start() -> None:
    stage, part, reads = replica()
    stage.set(published=False).tick(part, SECOND)
    assert (reads.confirm.called, reads.is_paced) == (False, True)
    reads.confirm.side_effect = [errors.TOO_MANY_REQUESTS(), None, None]
    stage.set(published=True).tick(part, SECOND, SECOND + 1)
    assert reads.confirm.call_args.kwargs == {"overtakes": True}
    _, (confirmed, _) = taken(reads.confirm)
    confirmed()
    stage.tick(part, SECOND + PAUSE_NS)
    assert not reads.confirm.called
    stage.tick(part, SECOND + PAUSE_NS + 1)
    assert reads.confirm.called
    stage.tick(part, 3 * SECOND)
    assert (reads.confirm.call_count, stage.told.mock_calls, stage.said()) == (1, [], [])


@pytest.mark.parametrize("late_ns", [0, 1])
def test_a_replica_returns_after_a_quick_probe_that_overtakes_nothing(late_ns: int) -> None:
    stage, part, reads = lagging()
    reads.confirm.call_args.args[1](errors.TIMEOUT())
    stage.tick(part, 9 * SECOND)
    assert reads.confirm.call_args.kwargs == {"overtakes": False}
    stage.set(now_ns=9 * SECOND + CAUGHT_UP_NS + late_ns).told.reset_mock()
    reads.confirm.call_args.args[0]()
    assert stage.state.is_behind == late_ns
    assert taken(stage.replica_lags) == taken(stage.hold_new_clients) == [(False,)] * (not late_ns)
    assert stage.said() == ["this read replica serves again"] * (not late_ns)


def test_a_lagging_replica_lets_new_clients_in_for_one_tick_at_a_time() -> None:
    stage, part, _ = lagging()
    release_ns = SECOND + LIMIT_NS + 1 + HOLD_NS
    stage.tick(part, release_ns - 1)
    assert taken(stage.hold_new_clients) == [(True,)]
    stage.tick(part, release_ns, release_ns + 1)
    assert taken(stage.hold_new_clients) == [(False,), (True,)]
    stage.set(leader=0).tick(part, release_ns + 2)
    assert taken(stage.replica_lags) == [(True,)], "renewals end too without a leader"


def test_a_promoted_replica_serves_and_probes_no_more() -> None:
    stage, part, reads = lagging()
    stage.members.promote(ME)
    stage.tick(part, 9 * SECOND)
    assert (stage.state.is_behind, reads.is_paced, reads.confirm.call_count) == (False, False, 1)


@pytest.mark.parametrize(("leader", "ticks", "forgets"), [(2, 10, 0), (2, 11, 1), (0, 11, 0)])
def test_a_silent_leader_is_forgotten(leader: int, ticks: int, forgets: int) -> None:
    stage, part, _ = replica()
    stage.raft.election_elapsed = ticks
    stage.set(leader=leader).tick(part, 0)
    assert stage.raft.forget_leader.call_count == forgets
