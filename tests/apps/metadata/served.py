"""The metadata service in a thread of the test."""

import contextlib
import http.client
import json
from collections.abc import Iterator
from typing import Any

from apps.metadata.record_metad import ask
from corum.apps.metadata.daemon import MetadataDaemon, MetadataSettings
from support.app_service import running
from support.waiting import WAIT_S, until

HOST = "127.0.0.1"
JSON = "application/json"


class Served:
    """The service's two ports."""

    def __init__(self, daemon: MetadataDaemon) -> None:
        self.port, self.manage_port = (
            int(address.rpartition(":")[2]) for address in (daemon.address, daemon.manage_address)
        )

    def get(self, path: str, host: str = HOST, accept: str = JSON) -> Any:
        """The answer to a host; None for 404."""
        status, text = ask(self.port, "GET", path, Accept=accept, X_Forwarded_For=host)
        assert status in (200, 404), text
        return json.loads(text) if status == 200 else None

    def manage(self, verb: str, path: str, body: Any = None) -> tuple[int, Any]:
        status, text = ask(self.manage_port, verb, path, body, Accept=JSON)
        return status, json.loads(text)

    def waiting(self) -> int:
        """How many requests wait for a change."""
        page = ask(self.manage_port, "GET", "/metrics")[1]
        return int(page.partition("\ncorum_metadata_waiting ")[2].partition("\n")[0])

    def version(self) -> int:
        link = http.client.HTTPConnection(HOST, self.port, timeout=20)
        with contextlib.closing(link):
            link.request("HEAD", "/self")
            return int(link.getresponse().headers["X-Metad-Version"])


@contextlib.contextmanager
def serving(
    endpoint: str, timeout_s: float = WAIT_S, port: int = 0, **settings: Any
) -> Iterator[Served]:
    made = MetadataSettings(f"{HOST}:{port}", f"{HOST}:0", **settings)
    with running(endpoint, lambda client: MetadataDaemon(client, made), timeout_s) as daemon:
        served = Served(daemon)
        until(lambda: served.manage("GET", "/health")[0] == 200)
        yield served
