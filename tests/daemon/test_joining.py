"""Which member list a new member takes if the members answer differently."""

import pytest

from corum.daemon import joining
from corum.membership.bootstrap import AlreadyBootstrapped, BootstrapError, FirstList
from corum.membership.members import Member


def member(number, host, *, ran=True):
    client_urls = (f"http://{host}:2379",) if ran else ()
    return Member(id=number, peer_urls=(f"http://{host}:2380",), client_urls=client_urls)


A, B, OTHER = member(1, "a"), member(2, "b"), member(3, "other")
ADDED, STARTED, REPLACED = member(5, "new", ran=False), member(5, "new"), member(4, "new")


def join(lists):
    mine = FirstList(0, 9, (A, B, member(9, "new")))
    answers = (joining.Running(7, members) for members in lists)
    return joining.first_that_fits(mine, answers, lambda url: url)


@pytest.mark.parametrize("outdated", [[A, B], [A, B, OTHER], [A, B, REPLACED]])
def test_an_outdated_list_does_not_prevent_the_join(outdated):
    assert join([outdated, [A, B, ADDED]]) == FirstList(7, 5, (A, B, ADDED))


def test_a_list_that_fits_ends_the_wait():
    lists = iter([[A, B, ADDED], [A, B]])
    join(lists)
    assert list(lists) == [[A, B]]


@pytest.mark.parametrize("current", [[A, B, STARTED], [A, B, STARTED, OTHER]])
def test_an_outdated_list_does_not_admit_a_member_that_lost_its_data(current):
    with pytest.raises(AlreadyBootstrapped):
        join([current, [A, B, ADDED]])


def test_the_join_is_refused_if_no_list_fits():
    with pytest.raises(BootstrapError, match="member count is unequal"):
        join([[A, B], [A]])
