"""Which member list a new member takes if the members answer differently."""

from inspect import GEN_CLOSED, getgeneratorstate

import pytest

from corum.daemon import joining
from corum.membership.bootstrap import AlreadyBootstrapped, BootstrapError, FirstList
from corum.membership.members import Member
from support import servers
from support.clusters import call


def member(number, host, *, ran=True):
    client_urls = (f"http://{host}:2379",) if ran else ()
    return Member(id=number, peer_urls=(f"http://{host}:2380",), client_urls=client_urls)


A, B, OTHER = member(1, "a"), member(2, "b"), member(3, "other")
ADDED, STARTED = member(5, "new", ran=False), member(5, "new")
WITHDRAWN, REPLACED = member(4, "new", ran=False), member(4, "new")


class Others:
    def __init__(self, *lists):
        self.answers = [joining.Running(7, members) for members in lists]
        self.rounds = []

    def lists(self, timeout_ms):
        self.rounds.append(one for one in self.answers)
        return self.rounds[-1]

    def have_removed(self, cluster, member):
        return member == REPLACED.id


def join(others):
    return joining.first_that_fits(FirstList(0, 9, (A, B, member(9, "new"))), others, str)


@pytest.fixture(params=[list, reversed])
def either_order(request):
    return lambda *lists: Others(*request.param(lists))


@pytest.mark.parametrize("outdated", [[], [OTHER], [REPLACED], [WITHDRAWN]])
def test_an_outdated_list_does_not_prevent_the_join(either_order, outdated):
    others = either_order([A, B, *outdated], [A, B, ADDED])
    assert join(others) == FirstList(7, 5, (A, B, ADDED))
    assert {getgeneratorstate(one) for one in others.rounds} == {GEN_CLOSED}


@pytest.mark.parametrize(
    ("outdated", "current"), [(ADDED, [STARTED]), (ADDED, [STARTED, OTHER]), (WITHDRAWN, [STARTED])]
)
def test_a_member_that_lost_its_data_is_refused(either_order, outdated, current):
    with pytest.raises(AlreadyBootstrapped, match="member 5"):
        join(either_order([A, B, outdated], [A, B, *current]))


@pytest.mark.parametrize("outdated", [[], [REPLACED], [WITHDRAWN]])
def test_a_member_that_was_not_added_is_refused(either_order, outdated):
    with pytest.raises(BootstrapError, match="member count is unequal"):
        join(either_order([A, B, *outdated], [A, B]))


@pytest.mark.process
@pytest.mark.parametrize("kind", ["our_program", "go_program"])
def test_members_tell_whether_an_id_was_removed(kind, request, tmp_path):
    with servers.running(request.getfixturevalue(kind), tmp_path) as server:
        learner = {"peerURLs": [f"http://127.0.0.1:{servers.free_port()}"], "isLearner": True}
        answer = call(server, "cluster/member/add", learner)
        cluster, added = int(answer["header"]["cluster_id"]), int(answer["member"]["ID"])
        others = joining.Others([server.peer_url])
        assert not others.have_removed(cluster, added)
        assert not others.have_removed(cluster, 1)
        assert call(server, "cluster/member/remove", {"ID": str(added)})
        assert others.have_removed(cluster, added)
