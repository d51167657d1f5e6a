"""The pytest plugin, seen from a project that uses it."""

import re
from pathlib import Path

import pytest

pytest_plugins = ["pytester"]

PAGE = Path(__file__).resolve().parents[2] / "docs" / "testing.md"
PLUGIN = ("-p", "corum.pytest_plugin", "-p", "no:cacheprovider")


@pytest.mark.process
def test_the_examples_of_the_manual_pass(pytester: pytest.Pytester) -> None:
    """Each fixture's example in docs/testing.md is a test file that passes, without a warning."""
    text = PAGE.read_text().partition("## Local clusters")[0]
    examples = re.findall(r"```python\n(.*?)```", text, re.S)
    assert len(examples) >= 5
    for number, example in enumerate(examples):
        pytester.makepyfile(**{f"test_example_{number}": example})
    result = pytester.runpytest_subprocess(*PLUGIN, "-W", "error", "-q")
    result.assert_outcomes(passed=sum(example.count("def test_") for example in examples))


@pytest.mark.slow
def test_every_test_begins_empty(pytester: pytest.Pytester) -> None:
    """Keys, leases, users, roles and alarms of one test are not there in the next."""
    pytester.makepyfile(
        """
        import pytest

        @pytest.mark.parametrize("turn", [1, 2])
        def test_traces(etcd_client, turn):
            assert len(etcd_client.range("", prefix=True)) == 0
            assert etcd_client.leases() == []
            assert etcd_client.auth.users() == []
            assert etcd_client.auth.roles() == []
            lease = etcd_client.lease(100)
            etcd_client.put("k", "v", lease=lease)
            etcd_client.auth.add_user("u", "p")
            etcd_client.auth.add_role("r")
        """
    )
    pytester.runpytest_subprocess(*PLUGIN).assert_outcomes(passed=2)


@pytest.mark.slow
def test_the_next_test_begins_empty_whatever_was_left(pytester: pytest.Pytester) -> None:
    """Enabled authentication and v2 keys, even hidden ones, are reset. The address stays."""
    pytester.makepyfile(
        """
        import corum

        seen = set()

        def begins_empty(etcd, etcd_client):
            seen.add(etcd.endpoint)
            assert etcd_client.get("k") is None
            assert etcd_client.auth.users() == []
            with corum.v2.Client(etcd.host, etcd.port) as old:
                assert [node.key for node in old.read("/").leaves] == ["/"]
                assert "/_hidden" not in old

        def test_authentication(etcd_client):
            etcd_client.put("k", "v")
            etcd_client.auth.add_user("root", "secret")
            etcd_client.auth.grant_role("root", "root")
            etcd_client.auth.enable()

        def test_after_authentication(etcd, etcd_client):
            begins_empty(etcd, etcd_client)

        def test_v2_keys(etcd):
            with corum.v2.Client(etcd.host, etcd.port) as old:
                old.write("/_hidden/a", "1")

        def test_after_v2_keys(etcd, etcd_client):
            begins_empty(etcd, etcd_client)
            assert len(seen) == 1
        """
    )
    pytester.runpytest_subprocess(*PLUGIN).assert_outcomes(passed=4)


@pytest.mark.slow
def test_tests_share_a_member_unless_they_request_their_own(pytester: pytest.Pytester) -> None:
    """A marker, or the option for all tests, gives a test its own member."""
    pytester.makepyfile(
        """
        import pytest

        seen = set()

        def test_one(etcd):
            seen.add(etcd.member)

        def test_two(etcd):
            seen.add(etcd.member)

        @pytest.mark.etcd(name="mine")
        def test_marked(etcd, etcd_client):
            seen.add(etcd.member)
            assert etcd_client.members()[0].name == "mine"

        def test_how_many(request):
            own = request.config.getoption("--etcd-own-member")
            assert len(seen) == (3 if own else 2)
        """
    )
    pytester.runpytest_subprocess(*PLUGIN).assert_outcomes(passed=4)
    pytester.runpytest_subprocess(*PLUGIN, "--etcd-own-member").assert_outcomes(passed=4)


@pytest.mark.slow
def test_etcd_endpoint_selects_an_external_server(pytester: pytest.Pytester) -> None:
    """With --etcd-endpoint no member is started; that one is used, and emptied."""
    import corum

    pytester.makepyfile(
        """
        def test_elsewhere(etcd, etcd_client):
            assert etcd.member is None
            assert etcd_client.get("left") is None
            etcd_client.put("here", "1")
        """
    )
    with corum.Member() as member, corum.Client(member.endpoint) as client:
        client.put("left", "over")
        result = pytester.runpytest_subprocess(*PLUGIN, f"--etcd-endpoint={member.endpoint}")
        result.assert_outcomes(passed=1)
        assert client.get("here") is not None
        client.auth.add_user("root", "secret")
        client.auth.grant_role("root", "root")
        client.auth.enable()
        result = pytester.runpytest_subprocess(*PLUGIN, f"--etcd-endpoint={member.endpoint}")
        result.assert_outcomes(errors=1)
        result.stdout.fnmatch_lines(["*must disable it at its end*"])


@pytest.mark.process
def test_from_environment_reaches_the_tests_member(
    pytester: pytest.Pytester, patch_io: pytest.MonkeyPatch
) -> None:
    """This holds at import, in an earlier fixture, without a fixture and in a child process."""
    patch_io.setenv("ETCDCTL_ENDPOINTS", "127.0.0.1:1")
    patch_io.setenv("ETCDCTL_USER", "developer:secret")
    (pytester.path / ".env").write_text("A=1\nexport ETCDCTL_ENDPOINTS='127.0.0.1:4' # mine\n")
    (pytester.mkdir("app") / ".env").write_text("ETCDCTL_ENDPOINTS=127.0.0.1:5")
    pytester.makeconftest(
        """
        import corum, os, pytest

        os.environ["ETCDCTL_ENDPOINTS"] = "127.0.0.1:2"  # as from a .env file
        early = corum.Client.from_environment().endpoints

        @pytest.fixture
        def at_import():
            return early
        """
    )
    pytester.makepyfile(
        """
        import corum, pytest, subprocess, sys

        @pytest.fixture
        def app():
            with corum.Client.from_environment(timeout_s=60) as client:
                yield client

        def test_without_a_fixture(app):
            app.put("k", "v")
            assert app.session.options.user is None

        def test_shared(at_import, app, etcd):
            assert at_import == app.endpoints == (etcd.endpoint,)
            assert app.get("k") is None

        @pytest.mark.etcd()
        def test_own(at_import, app, etcd):
            assert at_import != app.endpoints == (etcd.endpoint,)
            child = "import corum; print(*corum.Client.from_environment().endpoints, end='')"
            assert subprocess.check_output([sys.executable, "-c", child]).decode() == etcd.endpoint

        def test_a_dotenv_file_that_is_loaded_late(etcd, monkeypatch):
            for endpoint in ("127.0.0.1:4", "127.0.0.1:5"):
                monkeypatch.setenv("ETCDCTL_ENDPOINTS", endpoint)  # as load_dotenv() does
                assert corum.Client.from_environment().endpoints == (etcd.endpoint,)

        def test_chosen(monkeypatch):
            monkeypatch.setenv("ETCDCTL_ENDPOINTS", "127.0.0.1:3")
            assert corum.Client.from_environment().endpoints == ("127.0.0.1:3",)
        """
    )
    pytester.runpytest_subprocess(*PLUGIN, "-W", "error").assert_outcomes(passed=5)
    kept = pytester.makepyfile(
        test_kept="def test_kept(at_import): assert at_import == ('127.0.0.1:2',)"
    )
    pytester.runpytest_subprocess(*PLUGIN, "--etcd-keep-environment", kept).assert_outcomes(
        passed=1
    )


@pytest.mark.slow
def test_the_async_client_leaves_a_loop_of_wider_scope_usable(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        """
        import asyncio
        import pytest

        @pytest.fixture(scope="module", autouse=True)
        def runner():
            with asyncio.Runner():
                yield

        @pytest.mark.parametrize("turn", [1, 2])
        def test_on_the_loop(etcd_async_client, turn):
            async def work():
                (await etcd_async_client.lease(100)).keep_alive()

            asyncio.get_event_loop().run_until_complete(work())
        """
    )
    pytester.runpytest_subprocess(*PLUGIN).assert_outcomes(passed=2)


@pytest.mark.process
def test_a_fixture_of_a_wider_scope_is_told_what_to_use(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        """
        import pytest

        @pytest.fixture(scope="module")
        def store(etcd_client):
            return etcd_client

        def test_store(store):
            pass
        """
    )
    result = pytester.runpytest_subprocess(*PLUGIN)
    result.stdout.fnmatch_lines(["ScopeMismatch*", "*wider scope, use `etcd_shared`*"])
