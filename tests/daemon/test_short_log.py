"""Starting on a log that ends before the database's last entry."""

from pathlib import Path

import pytest

from corum.backend import schema
from corum.backend.bbolt import commit, image_of
from corum.backend.lmdb_backend import LmdbBackend
from corum.daemon import boot
from corum.datadir.stopped import read_log
from corum.wal import DataDir
from support.releases import released
from support.servers import Program, Server, free_port
from support.waiting import until

pytestmark = pytest.mark.process


def shortened(program: Program, folder: Path, *, is_alone: bool = False) -> tuple[Server, bytes]:
    """Return a member whose database is one entry ahead, and that database in Go's format."""
    server = Server(program, folder)
    urls = {"default": [server.peer_url]}
    if not is_alone:
        urls["other"] = [f"http://127.0.0.1:{free_port()}"]
    first = boot.new_members(urls, "token", "default", [server.peer_url])
    data = DataDir(server.data_dir)
    data.create()
    wal = boot.create(data, first).wal
    assert wal is not None
    wal.close()
    backend = LmdbBackend(data.backend)
    for member in first.members:
        backend.put(schema.MEMBERS, b"%x" % member.id, member.to_json())
    commit(backend, len(urls) + 1, 1)
    view = backend.view()
    image = b"".join(image_of(view).chunks())
    view.close()
    backend.close()
    return server, image


def starts(server: Server) -> bool:
    def answers() -> bool:
        try:
            return server.http("GET", "/version")[0] == 200
        except OSError:
            return False

    server.spawn()
    try:
        until(lambda: answers() or not server.alive(), complaint=server.tail)
        return server.alive()
    finally:
        server.kill()


def test_one_of_several_members_refuses_to_start(our_program: Program, tmp_path: Path) -> None:
    server, _ = shortened(our_program, tmp_path)
    assert not starts(server)
    assert "ends at entry 2, but the database holds entry 3" in server.log()
    assert "etcdctl member remove" in server.log()


@pytest.mark.long  # it needs a build of that release
def test_the_last_release_refuses_too_although_it_takes_the_link_for_go_etcds_database(
    our_program: Program, tmp_path: Path
) -> None:
    server, _ = shortened(our_program, tmp_path)
    DataDir(server.data_dir).link_database()
    server.program = released("3ecc3da")
    assert not starts(server)
    assert "db.taken-over" in server.log()


@pytest.mark.parametrize("flag", ["", "--unsafe-no-fsync", "--force-new-cluster"])
def test_a_sole_voter_refuses_to_start_and_names_the_restore(
    our_program: Program, tmp_path: Path, flag: str
) -> None:
    server, _ = shortened(our_program, tmp_path, is_alone=flag != "--force-new-cluster")
    server.flags = flag.split()
    data = DataDir(server.data_dir)
    before = read_log(data).replay.entries
    assert not starts(server)
    assert "but the database holds entry" in server.log()
    assert "etcdutl snapshot restore --skip-hash-check" in server.log()
    assert read_log(data).replay.entries == before


def test_one_of_several_members_starts_if_it_does_not_sync(
    our_program: Program, tmp_path: Path
) -> None:
    server, _ = shortened(our_program, tmp_path)
    server.flags = ["--unsafe-no-fsync"]
    assert starts(server)


def test_an_imported_go_database_may_be_ahead_of_the_log_across_restarts(
    our_program: Program, tmp_path: Path
) -> None:
    server, image = shortened(our_program, tmp_path)
    data = DataDir(server.data_dir)
    data.backend.unlink()
    data.bbolt.write_bytes(image)
    assert starts(server)
    assert starts(server)
