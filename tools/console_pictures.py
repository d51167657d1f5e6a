"""Take the screenshots in docs/pictures, on a local cluster with a runaway client."""

import json
import shutil
import threading
import time
from contextlib import ExitStack, suppress
from pathlib import Path

from playwright.sync_api import Page, sync_playwright

import corum
from corum.recipes import Election, Registration, Session, Tasks

PICTURES = Path(__file__).resolve().parents[1] / "docs" / "pictures"
PASSWORD = "example"
SERVICES = {"sessions": 6, "catalog": 4, "orders": 3, "billing": 2, "search": 1, "mail": 1}
LOAD_S = 60


def add_users(cluster: corum.LocalCluster) -> None:
    with corum.Client(cluster.endpoints) as client:
        for replicas in (2, 3, 5):
            client.put("/app/config/web", json.dumps({"image": "web:1.4", "replicas": replicas}))
        for name in ("database", "features", "mail", "worker"):
            client.put(f"/app/config/{name}", "{}")
        for user in ("root", "importer", *SERVICES):
            client.auth.add_user(user, PASSWORD)
            client.auth.grant_role(user, "root")
        client.auth.enable()


def generate_load(cluster: corum.LocalCluster, page: Page) -> None:
    with ExitStack() as stack:
        clients = {
            user: stack.enter_context(corum.Client(cluster.endpoints, user=user, password=PASSWORD))
            for user in ("importer", *SERVICES)
        }
        began = time.monotonic()
        while (second := int(time.monotonic() - began)) < LOAD_S:
            for user, rate in SERVICES.items():
                for number in range(rate):
                    clients[user].put(f"/app/{user}/{second % 40}-{number}", "x" * 4_000)
                clients[user].get("/app/config/web")
            for number in range(40 if second > LOAD_S / 2 else 0):
                clients["importer"].put(f"/app/imports/batch-{number}", "x" * 400 * number)
            page.wait_for_timeout(1_000 * (1 - (time.monotonic() - began) % 1))


def coordinate(client: corum.Client) -> None:
    """Use each recipe that the Coordination page shows, until the client is closed."""

    def campaign(session: Session, name: str, value: str) -> None:
        with suppress(Exception):  # the waiters never get their turn
            Election(session, name).campaign(value)

    sessions = [Session(client).open() for _ in range(3)]
    for number, session in enumerate(sessions, 1):
        Registration(session, "/app/services/web", f"web-{number}:8000", {"zone": "a"}).register()
        for name in ("/app/locks/migration", "/app/scheduler")[number // 3 :]:
            words = (session, name, f"web-{number}")
            threading.Thread(target=campaign, args=words, daemon=True).start()
    tasks = Tasks(client, "/app/thumbnails")
    for number in range(40):
        tasks.submit("", f"image-{number}", delay_s=3_600 * (number > 35))
    for _ in range(20):
        tasks.take(sessions[0]).finish()
    tasks.take(sessions[0]).fail(OSError("not an image"), retry=False)
    for session in sessions[:2]:
        tasks.take(session)


def save(page: Page, name: str, selector: str) -> None:
    page.locator(selector).first.wait_for()
    page.screenshot(path=PICTURES / f"console-{name}.png")


def main() -> None:
    with corum.LocalCluster(3, flags=["--bcrypt-cost=4"]) as cluster, sync_playwright() as driver:
        add_users(cluster)
        browser = driver.chromium.launch(executable_path=shutil.which("chromium"))
        page = browser.new_page(viewport={"width": 1280, "height": 860})
        console = f"{cluster.members['m1'].client_url}/console/"
        page.goto(console)
        page.fill("[name=name]", "root")
        page.fill("[name=password]", PASSWORD)
        page.keyboard.press("Enter")
        generate_load(cluster, page)
        save(page, "overview", "tbody")
        page.goto(f"{console}#/clients")
        save(page, "clients", ".legend")
        page.goto(f"{console}#/usage")
        save(page, "usage", ".tile")
        with corum.Client(cluster.endpoints, user="root", password=PASSWORD) as client:
            coordinate(client)
            page.goto(f"{console}#/coordination")
            save(page, "coordination", "tbody")
        page.goto(f"{console}#/keys?key=/app/config/web")
        page.get_by_text("Show history").click()
        save(page, "keys", "text=No older versions")
        cluster.stop("m2", "m3")
        page.locator("#outage").wait_for()
        page.goto(f"{console}#/overview")
        page.set_viewport_size({"width": 1280, "height": 600})
        save(page, "outage", ".facts")


if __name__ == "__main__":
    main()
