"""The console's forms and logins, each on a new cluster."""

from collections.abc import Iterator
from urllib.parse import urljoin

import pytest
from playwright.sync_api import Browser, Route

import corum
from support.servers import free_port
from support.waiting import until

from .browser import Page, new_page

pytestmark = [pytest.mark.process, pytest.mark.slow]

V2_PROMPT = "The v2 API requires a separate login."


@pytest.fixture
def cluster() -> Iterator[corum.LocalCluster]:
    with corum.LocalCluster(1, flags=["--bcrypt-cost=4", "--max-learners=2"]) as running:
        yield running


@pytest.fixture
def client(cluster: corum.LocalCluster) -> Iterator[corum.Client]:
    with corum.Client(cluster.endpoints) as connected:
        connected.auth.add_user("root", "secret")
        connected.auth.grant_role("root", "root")
        yield connected


@pytest.fixture
def page(chromium: Browser, cluster: corum.LocalCluster, client: corum.Client) -> Iterator[Page]:
    with new_page(chromium) as opened:
        opened.open(f"{cluster.members['m1'].client_url}/console/#/users")
        opened.sees("Turn on…")
        yield opened


def turn_on(page: Page, password: str) -> None:
    page.click("Turn on…")
    page.fill("password", password)
    page.click("Turn on")


def log_in(page: Page, prompt: str = "This cluster requires authentication.") -> None:
    page.sees(prompt)
    page.fill("name", "root")
    page.fill("password", "secret")
    page.click("Log in")


def put_v2(page: Page, path: str, **options: object) -> None:
    answer = page.tab.request.put(urljoin(page.tab.url, f"/v2/{path}"), **options)
    assert answer.ok, answer.text()


def refuse_v2_guests(page: Page) -> None:
    put_v2(page, "auth/users/root", data={"user": "root", "password": "secret"})
    put_v2(page, "auth/roles/guest", data={"role": "guest"})
    put_v2(page, "auth/enable")


def hold_logins(page: Page) -> list[Route]:
    held = []

    def hold(route: Route) -> None:
        held.append(route)

    page.tab.route("**/v3/auth/authenticate", hold)
    return held


def test_the_chosen_role_is_granted(page: Page, client: corum.Client) -> None:
    client.auth.add_user("app", "secret")
    for role in ("w", "writer"):
        client.auth.add_role(role)
    page.tab.reload()
    page.click("Grant role…")
    assert page.field("role").input_value() == "w"  # not root
    page.field("role").select_option(label="writer")
    page.click("Grant")
    page.wait("!document.querySelector('dialog')")
    assert list(client.auth.roles_of("app")) == ["writer"]


def test_the_login_after_turning_on_closes_the_login_dialog(page: Page) -> None:
    """A background call that is refused just before that login opens the dialog."""
    held = hold_logins(page)
    turn_on(page, "secret")
    until(lambda: page.tab.locator("dialog.login").count() and held)
    held[0].continue_()
    page.sees("Clients must log in.")
    assert not page.tab.locator("dialog.login").count()


def test_turning_on_with_a_wrong_password_shows_that_it_is_on(page: Page) -> None:
    turn_on(page, "wrong")
    page.sees("Authentication is on, but the login failed")
    log_in(page)
    page.sees("Clients must log in.")
    page.wait("!document.querySelector('dialog')")


def test_the_login_dialog_closes_if_authentication_is_off_again(
    page: Page, cluster: corum.LocalCluster, client: corum.Client
) -> None:
    client.auth.enable()
    page.sees("This cluster requires authentication.")
    with corum.Client(cluster.endpoints, user="root", password="secret") as root:
        root.auth.disable()
    log_in(page)
    page.wait("!document.querySelector('dialog')")


def test_only_one_login_is_sent_at_a_time(page: Page, client: corum.Client) -> None:
    """The late answer to a second one would undo a logout."""
    held = hold_logins(page)
    client.auth.enable()
    log_in(page)
    until(lambda: page.tab.locator("dialog.login button").is_disabled() and held)
    page.field("password").press("Enter")
    held[0].continue_()
    page.sees("Log out")
    assert len(held) == 1


def test_logging_out_ends_the_v2_login(page: Page) -> None:
    turn_on(page, "secret")
    page.click("v2 keys")
    page.click("v2 login…")
    log_in(page, V2_PROMPT)

    def sends_password(path: str) -> bool:
        with page.tab.expect_request(lambda request: f"/v2/keys/{path}" in request.url) as sent:
            page.go(f"#/v2?path=/{path}")
        return sent.value.headers["authorization"].startswith("Basic ")

    assert sends_password("before")
    page.click("Log out")
    log_in(page)
    page.sees("Log out")
    assert not sends_password("after")


def test_a_refused_v2_read_and_the_button_share_one_login(page: Page) -> None:
    put_v2(page, "keys/a?value=private")
    refuse_v2_guests(page)
    page.go("#/v2?path=/a")
    page.sees(V2_PROMPT)
    page.click("v2 login…")
    assert page.tab.get_by_text(V2_PROMPT).count() == 1
    log_in(page, V2_PROMPT)
    page.sees("private")
    assert not page.tab.get_by_text(V2_PROMPT).count()


def test_a_v2_edit_survives_a_login(page: Page) -> None:
    put_v2(page, "keys/a?value=old&ttl=600")  # the page polls a node with a TTL
    page.go("#/v2?path=/a")
    page.click("Edit")
    page.fill("Value", "edited")
    refuse_v2_guests(page)
    log_in(page, V2_PROMPT)
    page.click("Save")
    page.sees("Modified at index")
    page.sees("edited")


def test_a_grant_needs_a_role(page: Page) -> None:
    page.click("Grant role…")  # root has the only one
    assert page.field("role").evaluate("(field) => field.validity.valueMissing")


def test_the_v2_editor_asks_before_it_discards_an_edit(page: Page) -> None:
    put_v2(page, "keys/a?value=old")
    page.go("#/v2?path=/a")
    page.click("Edit")
    page.fill("Value", "new")
    page.click("Leases")
    page.click("Keep editing")
    assert page.field("Value").input_value() == "new"


def test_a_watch_shows_previous_values_only_on_request(page: Page) -> None:
    page.go("#/watch")
    page.fill("prefix", "a")
    page.field("prefix").press("Enter")
    page.wait("location.hash.includes('prefix=a')")
    page.tab.reload()
    assert not page.field("old").is_checked()


def test_the_settings_of_a_new_member_name_an_unstarted_one(
    page: Page, client: corum.Client
) -> None:
    first, second = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
    page.go("#/members")
    for name, url in (("first", first), ("second", second)):
        page.click("Add a member")
        page.fill("name", name)
        page.fill("urls", url)
        page.click("Add")
        page.sees(f"Start {name} now")
    unstarted = next(member for member in client.members() if first in member.peer_urls)
    assert f"{unstarted.member_id:x}={first}" in page.tab.locator("pre.value").inner_text()
