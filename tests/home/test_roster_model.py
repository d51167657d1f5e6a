"""The rules atop `model/history.py` hold in seeded histories."""

from collections import Counter

import pytest

from corum.home.admin.roster_client import Manager
from corum.home.recovery.recovered_roster import Change, Given
from corum.home.runtime.steward import Steward
from corum.home.trust import certificates
from corum.home.trust.roster import KEY, Issued, Past
from home.model import history
from home.model.world import Client, installed

EVENTS = {"add-machine", "remove-machine", "remove-program", "use-store", "retire", "mark"}


@pytest.mark.slow
@pytest.mark.timeout(3_600)
@pytest.mark.parametrize("count", [100, pytest.param(5_000, marks=pytest.mark.long)])
def test_what_has_ended_stays_ended_and_homes_converge(count: int) -> None:
    events = sum(map(history.run, range(count)), Counter())
    assert events.keys() >= EVENTS | {"interrupted", "refused"}
    assert events["recovered"] > count


def test_a_recovered_cluster_that_is_full_still_removes_a_machine() -> None:
    scene = history.History(0)
    with installed(world := scene.world):
        scene.found()
        host, lost = world.hosts[:2]
        world.acting, data = host, world.cluster.copy()
        data.cluster_id, data.is_full = 100, True
        Change(host, Given(address="moved")).set_up(data, data.cluster_id, data.revision)
        world.cluster = host.disk = data
        Steward(host).round()
        Manager(host, Client(host.connection())).dismiss([lost.machine.user])
        assert not scene.can_log_in(lost)


def test_stewards_rest_beside_a_release_that_drops_the_past_and_expired_revocations() -> None:
    scene = history.History(0)
    with installed(world := scene.world):
        scene.found()
        for host in world.hosts:
            host.clock_error_s = 0
        world.acting = host = world.hosts[0]
        manager = Manager(host, Client(host.connection()))
        authority = certificates.fingerprint(manager.roster().trust["clients"].current)
        manager.change(lambda roster, _: roster.revoked.append(Issued(1, 0, authority)))
        manager.change(lambda roster, _: roster.past.removed.append("gone"))
        scene.settle()
        roster = manager.roster()
        roster.revoked, roster.past = [], Past()
        world.cluster.values[KEY] = roster.sign_next(manager.secrets(roster))
        scene.settle()
        scene.check_agreement()
        assert (manager.roster().revoked, manager.roster().past.removed) == ([], ["gone"])
