"""Writes `metad.json`: what Metad tells hosts about some data. By hand, never by a test.

    python record_metad.py PORT MANAGE_PORT

with a Metad on 127.0.0.1 that was started with --xff and an empty etcd behind it.
"""

import http.client
import json
import sys
import time
from pathlib import Path
from typing import Any

DATA: dict[str, Any] = {
    "nodes": {
        str(n): {"ip": f"192.168.1.{n}", "name": f"node{n}", "tags": ["a", "b"], "up": n > 1}
        for n in range(1, 4)
    },
    "clusters": {f"cl-{n}": {"env": {"secret": "s", "name": "é<"}, "size": n} for n in (1, 2)},
    "top": None,
    "load": {"1m": 1.50, "big": 1e21, "deep": {"er": {}}},
}
MAPPING = {
    "192.168.1.1": {"node": "/nodes/1"},
    "192.168.1.2": {"node": "/nodes/2", "cl": {"a": "/clusters/cl-1", "e": "/clusters/cl-2/env"}},
    "192.168.1.3": {"node": "/nodes/none"},
}
RULES = {
    "192.168.1.2": [{"path": "/", "mode": 1}, {"path": "/nodes/1", "mode": 0}],
    "192.168.1.4": [
        {"path": "/", "mode": 0},
        {"path": "/clusters", "mode": 1},
        {"path": "/clusters/*/env", "mode": 0},
        {"path": "/clusters/cl-1", "mode": 1},
    ],
    "192.168.1.5": [{"path": "/nodes/*/name", "mode": 1}],
}
HOSTS = [f"192.168.1.{n}" for n in range(1, 7)]
PATHS = (
    *("/", "/self", "/self/node", "/self/node/name", "/self/cl", "/self/cl/a/", "/self/cl/e/name"),
    *("/nodes", "/nodes/1", "/nodes/2/name", "/clusters", "/clusters/cl-1/env", "/clusters/cl-2"),
    *("/clusters/cl-2/env", "/clusters/cl-2/env/name", "/top", "/nope", "/load"),
)
MANAGED = ("/data", "/data/nodes/1/", "/data/nope", "/mapping", "/mapping/192.168.1.2/cl", "/rule")


def ask(port: int, verb: str, path: str, body: Any = None, **headers: str) -> tuple[int, str]:
    """Status and text."""
    link = http.client.HTTPConnection("127.0.0.1", port, timeout=20)
    payload = None if body is None else json.dumps(body)
    link.request(
        verb, path, payload, {name.replace("_", "-"): text for name, text in headers.items()}
    )
    reply = link.getresponse()
    found = reply.status, reply.read().decode()
    link.close()
    return found


def write(manage_port: int) -> None:
    for path, body in (("/data", DATA), ("/mapping", MAPPING), ("/rule", RULES)):
        assert ask(manage_port, "POST", f"/v1{path}", body) == (200, "OK")


def answers_of(port: int, manage_port: int) -> dict[str, tuple[int, str]]:
    """The answers to every host for every path and format, and those of the management port."""
    answers = {
        f"{host} {path} {accept}": ask(port, "GET", path, Accept=accept, X_Forwarded_For=host)
        for host in HOSTS
        for path in PATHS
        for accept in ("application/json", "text/plain", "application/yaml")
    }
    for path in MANAGED:
        answers[path] = ask(manage_port, "GET", f"/v1{path}", Accept="application/json")
    return answers


if __name__ == "__main__":
    ports = int(sys.argv[1]), int(sys.argv[2])
    write(ports[1])
    time.sleep(0.5)  # Metad says that it has written before it knows what
    text = json.dumps(answers_of(*ports), indent=0, ensure_ascii=False)
    Path(__file__).with_name("metad.json").write_text(f"{text}\n")
