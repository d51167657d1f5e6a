"""Long names of users and roles in a cluster with a member of Go etcd."""

import pytest

from support import production, servers

pytestmark = [pytest.mark.compat, pytest.mark.process, pytest.mark.slow]


def test_members_agree_on_long_names_and_corum_takes_over_such_a_directory(tmp_path, newest):
    with production.running(tmp_path, programs=[newest, servers.ours(), servers.ours()]) as cluster:
        members = list(cluster.members.values())
        names = [member.name * 300 for member in members]
        for member, name in zip(members, names, strict=True):
            with cluster.client(member) as root:
                root.auth.add_role(name)
                root.auth.add_user(name, production.PASSWORD)
        members[0].stop()
        members[0].program = servers.ours()
        members[0].start()
        cluster.leader()
        for member in members:
            with cluster.client(member) as root:
                assert list(root.auth.roles()) == list(root.auth.users()) == ["app", *names, "root"]
