"""A cluster moves from an earlier release to this one and back, one member at a time."""

import signal
from pathlib import Path

import pytest

from corum.backend.lmdb_read import check_database
from support import servers
from support.clusters import Cluster
from support.moving import add, same_hash
from support.releases import RELEASES, released
from support.waiting import until
from support.writers import Writers

pytestmark = [pytest.mark.process, pytest.mark.slow]

FLAGS = ("--snapshot-count=20", "--snapshot-catchup-entries=5", "--strict-reconfig-check=false")


def database(member: servers.Server) -> Path:
    return member.data_dir / "member" / "snap" / "db.lmdb"


def test_members_upgrade_from_the_last_release_and_go_back(
    cluster: Cluster, our_program: servers.Program
) -> None:
    upgrade_go_back_and_upgrade_again(cluster, released(RELEASES[-1]), our_program)


@pytest.mark.long
@pytest.mark.parametrize("commit", RELEASES[:-1])
def test_members_upgrade_from_older_releases_and_go_back(
    cluster: Cluster, our_program: servers.Program, commit: str
) -> None:
    """These releases write and defragment without renewing the checksums."""
    upgrade_go_back_and_upgrade_again(cluster, released(commit), our_program)


def upgrade_go_back_and_upgrade_again(
    cluster: Cluster, earlier: servers.Program, our_program: servers.Program
) -> None:
    for name in "abc":
        cluster.add(earlier, name, *FLAGS)
    cluster.start("abc")
    with Writers(cluster.endpoints) as load:
        for program in (our_program, earlier, our_program):
            for name, member in cluster.members.items():
                load.wait_for(30)
                member.stop(signal.SIGKILL if name == "b" else signal.SIGTERM)
                check_database(database(member))
                member.program = program
                member.start()
            assert cluster.members["c"].http("POST", "/v3/maintenance/defragment", b"{}")[0] == 200
    same_hash(cluster)
    for member in cluster.members.values():
        load.check(member.endpoint)
        assert "damaged" not in member.log()
        assert database(member).with_name("db").samefile(database(member))


@pytest.mark.long
@pytest.mark.parametrize("leader_is_earlier", [True, False])
def test_a_new_member_gets_the_database_of_the_other_release(
    cluster: Cluster, our_program: servers.Program, leader_is_earlier: bool
) -> None:
    first, second = (released("3ecc3da"), our_program)[:: 1 if leader_is_earlier else -1]
    leader = cluster.add(first, "a", *FLAGS)
    cluster.start("a")
    with Writers(cluster.endpoints) as load:
        until(lambda: "compacted Raft logs" in leader.log())
    joined = add(cluster, second, "b", *FLAGS)
    same_hash(cluster)
    load.check(joined.endpoint)
    assert '"bbolt"' in leader.log()
