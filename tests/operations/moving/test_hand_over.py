"""Who can log in after `corum init --from`, and what the command says about its source."""

import gzip
import json
import os
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

import corum
from corum import errors
from corum.client.errors import Unavailable
from corum.client.sockets import connect_error
from corum.member.datadir.stopped import read_log
from corum.member.wal import DataDir
from corum.operations.home.admin.roster_client import temporary_tls
from corum.operations.home.files.derived import own_roster
from corum.operations.home.founding.machine import ThisMachine
from corum.operations.home.health import checks
from corum.operations.home.trust.certificates import Authority, first_of
from corum.operations.home.trust.keys import new_key, public_of
from operations.moving.test_taking_over import Old, init, machines, old  # noqa: F401
from support.clusters import Cluster, call
from support.homes import CORUM, Machines, ok, refused, run
from support.moving import lead
from support.organisations import intermediate
from support.servers import Program
from support.tools import need
from support.waiting import WAIT_S, until

# ruff: noqa: F811
pytestmark = [pytest.mark.process, pytest.mark.compat]


class OldAuthority:
    def __init__(self, machines: Machines) -> None:
        self._machines = machines
        folder = machines.folder
        self.signer = Authority.create("old", time.time())
        (folder / "ca.crt").write_text(self.signer.chain)
        (folder / "ca.key").write_text(self.signer.key)
        self.flags = "--clients-ca", folder / "ca.crt", "--clients-ca-key", folder / "ca.key"
        self.without_list = *self.flags, "--no-client-crl"

    @contextmanager
    def client(self, name: str, serial: int = 0, at: str = "m1") -> Iterator[corum.Client]:
        key = new_key()
        chain = self.signer.issue(name, public_of(key), time.time() + 3_600, serial=serial)
        with (
            temporary_tls(self.signer.chain, chain, key) as tls,
            corum.Client(self._machines.url(at), tls=tls, timeout_s=WAIT_S) as client,
        ):
            yield client

    def is_revoked(self, serial: int, at: str = "m1") -> bool:
        with self.client("root", serial, at) as client:
            try:
                client.get("k", timeout_s=WAIT_S / 10)
            except Unavailable as error:
                if "CertificateRevoked" in str(error):
                    return True
                raise
        return False

    def revoke(self, *serials: int) -> Path:
        path = self._machines.folder / "old.crl"
        path.write_bytes(self.signer.revoke(serials))
        return path


@pytest.fixture
def ca(machines: Machines) -> OldAuthority:
    return OldAuthority(machines)


def test_admitted_programs_are_served_from_their_first_call(
    machines: Machines, old: Old, ca: OldAuthority
) -> None:
    admit = "--admit=system:api server", "--admit=db1,db2=/app/", "--admit=db2=/more/"
    machines.found("m1", "--from", old.snapshot, *ca.without_list, *admit)
    until(lambda: not connect_error(machines.url("m1")))
    with ca.client("db1") as db1, ca.client("db2") as db2, ca.client("system:api server") as api:
        assert db1.get_text("/app/a") == db2.get_text("/app/a") == "second"
        db2.put("/more/k", "v")
        with pytest.raises(errors.AUTH_PERMISSION_DENIED):
            db1.get("/more/k")
        assert "db1" in api.auth.users()
        machines.settle("m1")
        home = machines.home("m1")
        outcomes = checks.evaluate(checks.Site(home, own_roster(home), api, time.time()))
        assert [one.findings for one in outcomes if one.check.name == "users"] == [[]]
        ok("access", "remove", "system-api-server", *machines.at("m1"))
        with pytest.raises(errors.AUTH_PERMISSION_DENIED):
            api.get("k")


def test_a_rotation_waits_for_the_old_clusters_users_and_for_those_of_etcdctl(
    machines: Machines, old: Old, ca: OldAuthority, patch_io: pytest.MonkeyPatch
) -> None:
    machines.found("m1", "--from", old.snapshot, *ca.without_list)
    machines.settle("m1")
    patch_io.setenv("CORUM_HOME", str(machines.folder / "m1"))
    patch_io.chdir(machines.folder)
    with machines.client("m1") as root:
        for user in ("a b", "a-b", "writer"):
            root.auth.add_user(user, None)
    listed = json.loads(ok("access", "list", "--json", "--all"))
    assert [(entry["name"], entry["user"], entry["password"]) for entry in listed] == [
        ("a-b", "a-b", False),
        ("a-b-2", "a b", False),
        ("app", "app", True),
        ("root", "root", False),
        ("writer", "writer", False),
    ]
    assert "readwrite /app/" in ok("access", "list")
    assert json.loads(ok("access", "list", "--json")) == []  # as scripts know it
    assert "no certificate for a-b, a-b-2, app, writer" in run("doctor").output

    paused = run("authority", "rotate", "clients")
    assert paused.exit_code == 3
    assert "cut off: a-b, a-b-2, app, root, writer." in paused.stdout
    with ca.client("app") as app:
        assert app.get("/app/a")
    assert "take that user over" in refused("access", "add", "app", "--admin")
    assert "needs root" in refused("access", "remove", "root")
    ok("access", "add", "app")
    ok("access", "remove", "writer")  # app has the role of that name
    paused = run("authority", "rotate", "clients", "--without=a-b")
    assert "cut off: a-b-2, root." in paused.stdout
    _, *advised = paused.stdout.splitlines()[-1].split()
    assert "without new files for a-b; a-b-2; root" in ok(*advised)
    with machines.program(Path("app")) as app:
        assert app.get("/app/a")
    assert "no valid certificate" in ok("access", "list")


def test_an_old_certificate_stays_useless_when_its_removed_name_is_added_again(
    machines: Machines, old: Old, ca: OldAuthority
) -> None:
    machines.found("m1", "--from", old.snapshot, *ca.without_list, "--admit=db=/app/")
    machines.settle("m1")
    for name in ("app", "db"):
        with ca.client(name) as stolen:
            assert stolen.get("/app/a")
            ok("access", "remove", name, *machines.at("m1"))
            files = "--output", machines.folder / name
            ok("access", "add", name, "--prefix=/app/", *files, *machines.at("m1"))
            with pytest.raises(errors.AUTH_PERMISSION_DENIED):
                stolen.get("/app/a")


def test_without_a_move_a_rotation_does_not_wait_for_root(
    machines: Machines, ca: OldAuthority
) -> None:
    machines.found("m1", *ca.flags)
    machines.settle("m1")
    assert "without new files for root" in ok("authority", "rotate", "clients", *machines.at("m1"))


def test_the_old_authority_needs_its_revocation_list_or_the_word_that_there_is_none(
    machines: Machines, old: Old, ca: OldAuthority
) -> None:
    command = *init(machines, old.snapshot), *ca.flags
    assert "--client-crl-file FILE, or --no-client-crl" in refused(*command)
    assert "either" in refused(*command, "--no-client-crl", "--client-crl-file", ca.revoke(7))
    assert not machines.home("m1").path.exists()
    assert "Warning: if" not in ok(*command, "--client-crl-file", ca.revoke())  # an empty list
    ok(*command, "--if-needed")


def test_revocations_reach_later_machines_and_outlast_a_second_move(
    machines: Machines, old: Old, ca: OldAuthority
) -> None:
    machines.found("m1", "--from", old.snapshot, *ca.flags, "--client-crl-file", ca.revoke(7))
    machines.settle("m1")
    machines.add("m2")
    machines.settle("m2")
    assert [ca.is_revoked(7), ca.is_revoked(7, "m2"), ca.is_revoked(8)] == [True, True, False]
    with machines.client("m1") as client:
        client.snapshot(saved := machines.folder / "saved.db")
    machines.kill("m1", "m2")
    # With authentication on, a name alone must not gain permissions.
    again = *init(machines, saved, "new"), *ca.without_list
    assert "x=PREFIX" in refused(*again, "--admit=x")
    assert "app: readwrite /app/\n" in ok(*again, "--admit=app")
    machines.start("new")
    machines.settle("new")
    assert ca.is_revoked(7, "new")


def test_no_rotation_begins_to_an_authority_with_a_revoked_serial_number(
    machines: Machines, ca: OldAuthority
) -> None:
    """Each of openssl's authorities counts from the same number."""
    chain, key = intermediate(machines.folder, "next")
    revoked = ca.revoke(first_of(chain.read_text()).serial_number)
    machines.found("m1", *ca.flags, "--client-crl-file", revoked)
    machines.settle("m1")
    rotate = "authority", "rotate", "clients", "--timeout=20", *machines.at("m1")
    assert "is revoked" in refused(*rotate, "--ca", chain, "--ca-key", key)
    assert not own_roster(machines.home("m1")).trust["clients"].step


@pytest.mark.parametrize("place", ["flag", "variable"])
def test_a_list_of_the_command_is_joined_too(
    machines: Machines, ca: OldAuthority, place: str
) -> None:
    ok(
        "init",
        *machines.place("m1"),
        *machines.at("m1"),
        *ca.flags,
        "--client-crl-file",
        ca.revoke(7),
    )
    command = [CORUM, "member", "run", *machines.at("m1")]
    variables = dict(os.environ)
    if place == "flag":
        command += "--", "--client-crl-file", ca.revoke(8)
    else:
        variables["ETCD_CLIENT_CRL_FILE"] = str(ca.revoke(8))
    machines.processes["m1"] = subprocess.Popen(command, env=variables, start_new_session=True)
    machines.settle("m1")
    assert [ca.is_revoked(serial) for serial in (7, 8, 9)] == [True, True, False]


def test_a_list_in_the_settings_adds_to_the_homes_own(machines: Machines, ca: OldAuthority) -> None:
    ok("init", *machines.place("m1"), *machines.at("m1"), *ca.flags)
    with open(machines.home("m1").file("etcd.env"), "a") as settings:
        settings.write(f"ETCD_CLIENT_CRL_FILE={ca.revoke(7)}\n")
    machines.start("m1")
    machines.settle("m1")
    assert ca.is_revoked(7)
    path = ca.revoke(7, 8)
    until(lambda: ca.is_revoked(8))
    path.write_bytes(b"half written")
    ok("access", "add", "app", "--admin", "--output", machines.folder / "app", *machines.at("m1"))
    [issued] = own_roster(machines.home("m1")).programs["app"].issued
    ok("access", "remove", "app", *machines.at("m1"))
    until(lambda: ca.is_revoked(issued.serial))
    assert [ca.is_revoked(8), ca.is_revoked(9)] == [True, False]
    assert "last readable" in machines.log("m1")


def test_a_dry_run_says_what_the_real_run_does_and_leaves_nothing(
    machines: Machines, old: Old, ca: OldAuthority
) -> None:
    folder = machines.folder
    # Without a number, openssl writes a list of version 1.
    (folder / "index").write_text("R\t400101000000Z\t200101000000Z\t07\tunknown\t/CN=lost\n")
    (folder / "ca.cnf").write_text("[ca]\ndefault_ca=ca\ndatabase=index\ndefault_md=sha256\n")
    words = "ca -config ca.cnf -gencrl -crldays 1 -cert ca.crt -keyfile ca.key -out v1.pem"
    subprocess.run([need("openssl"), *words.split()], cwd=folder, check=True)
    command = *init(machines, old.directory), *ca.flags, "--admit=db=/db/", "--backup", folder / "b"
    before = set(folder.iterdir())
    command += "--client-crl-file", folder / "v1.pem"
    *shown, _ = ok(*command, "--dry-run").splitlines()
    assert set(folder.iterdir()) == before
    assert {"  root: admin", "  db: readwrite /db/", "  app: readwrite /app/"} <= set(shown)
    assert "Revoked certificates that stay out: 1." in shown
    real = ok(*command).splitlines()
    assert all(line in real or "revisions go on at" in line for line in shown)


def test_options_that_cannot_take_effect_are_refused(
    machines: Machines, old: Old, ca: OldAuthority, patch_io: pytest.MonkeyPatch
) -> None:
    def interrupt(_: ThisMachine) -> None:
        raise KeyboardInterrupt

    command = init(machines, old.snapshot)
    assert "--clients-ca" in refused(*command, "--admit=db")
    command += ca.flags
    assert "revocation list" in refused(*command, "--client-crl-file", ca.flags[1])
    assert "etcd.env" in refused(*command, "--client-crl-file", ca.revoke(*range(1, 2_002)))
    command += ("--no-client-crl",)
    for wrong in ("db=", "", "corum-x", "root=/a/", "CN=db"):
        refused(*command, "--admit", wrong)
    assert not machines.home("m1").path.exists()
    with patch_io.context() as patch:
        patch.setattr(ThisMachine, "start_service", interrupt)
        refused(*command, "--admit=db")
    assert "other options" in refused(*command, "--admit=other")
    ok(*command, "--admit=db")
    ok(*command, "--admit=db", "--if-needed")
    assert "does not admit" in refused(*command, "--admit=other", "--if-needed")


@pytest.mark.parametrize(
    ("writer", "early"),
    [
        ("go_program", "follower"),
        *(
            pytest.param(writer, early, marks=pytest.mark.long)
            for writer in ("debians", "newest", "our_program")
            for early in ("follower", "leader")
        ),
    ],
)
def test_only_the_last_leaders_directory_gets_no_warning(
    machines: Machines, request: pytest.FixtureRequest, writer: str, early: str
) -> None:
    program: Program = request.getfixturevalue(writer)
    cluster = Cluster(machines.folder / "old")
    members = [cluster.add(program, name) for name in "abc"]
    for member in members:
        request.addfinalizer(member.kill)
    cluster.start("abc")
    # The first election may have had a loser, whose log looks like the leader's.
    elected = cluster.leader()
    leader = next(one for one in members if one is not elected)
    lead(cluster, leader)
    first = leader if early == "leader" else next(one for one in members if one is not leader)
    first.stop()
    until(lambda: call(cluster.leader(), "kv/put", {"key": "aw=="}))
    last = cluster.leader()
    next(one for one in members if one not in (first, last)).stop()
    until(lambda: "leader" not in call(last, "maintenance/status", {}))
    last.stop()
    assert "may lack acknowledged writes" in ok(*init(machines, first.data_dir), "--dry-run")
    assert "Warning" not in ok(*init(machines, last.data_dir), "--dry-run")


@pytest.mark.long
def test_a_candidate_that_lost_is_not_taken_for_the_leader(
    machines: Machines, cluster: Cluster, go_program: Program
) -> None:
    """Two members stand in term 2, one after the other. The first returns as a follower."""
    patient = "--election-timeout=50000"
    flags = "--pre-vote=false", "--initial-election-tick-advance=false", "--election-timeout=5000"
    loser, winner, voter = (cluster.add(go_program, name, *flags) for name in "abc")
    cluster.spawn("a")
    until(lambda: "became candidate at term 2" in loser.log())
    until(lambda: read_log(DataDir(loser.data_dir)).replay.hard_state.vote)
    loser.kill()
    for member in (loser, voter):
        member.flags.append(patient)
    cluster.start("cb")
    loser.start()
    assert "became leader at term 2" in winner.log()
    loser.stop()
    until(lambda: call(winner, "kv/put", {"key": "aw=="}))
    said = ok(*init(machines, loser.data_dir), "--dry-run")
    assert "keys: 0" in said
    assert "One log cannot show" in said
    assert "--dry-run on each member's directory" in said


def test_the_other_readers_of_snapshots_open_packed_ones(machines: Machines, old: Old) -> None:
    packed = machines.folder / "packed"
    etcdutl = Path(CORUM).with_name("etcdutl")
    packed.write_bytes(gzip.compress(old.snapshot.read_bytes()))
    for words in ([etcdutl, "snapshot", "status"], [etcdutl, "hashkv"]):
        plain = subprocess.check_output([*words, old.snapshot])
        assert subprocess.check_output([*words, packed]) == plain
    assert "/app/" in ok("usage", "--snapshot", packed)


def test_packed_files_are_opened_and_one_without_a_hash_is_named(
    machines: Machines, old: Old
) -> None:
    whole = old.snapshot.read_bytes()
    file = machines.folder / "file"
    file.write_bytes(whole[:-7])
    assert "incomplete" in refused(*init(machines, file))
    file.write_bytes(gzip.compress(whole.replace(b"second", b"sec0nd")))
    assert "sha256" in refused(*init(machines, file))
    archive = shutil.make_archive(str(file), "gztar", old.directory / "member/snap")
    assert "tar archive" in refused(*init(machines, Path(archive)))
    file.write_bytes(whole[:-32])
    assert "has no hash" in ok(*init(machines, file), "--dry-run")
    file.write_bytes(gzip.compress(whole))
    text = ok(*init(machines, file))
    assert "keys: 2" in text
    assert "Warning" not in text
