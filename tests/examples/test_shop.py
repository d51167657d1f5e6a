"""Two instances of the FastAPI example run on three members while the leader is killed."""

import contextlib
import json
import os
import subprocess
import sys
from collections.abc import Generator
from pathlib import Path
from typing import Any

import pytest

import corum
from corum.client.errors import ClientError
from corum.client.http import Http
from corum.client.options import Options
from support.servers import free_port, plain_environment
from support.waiting import WAIT_S, beside, until

pytestmark = [pytest.mark.process, pytest.mark.slow]
SHOP = Path(__file__).resolve().parents[2] / "examples/shop"


@contextlib.contextmanager
def instance(endpoints: list[str]) -> Generator[tuple[str, subprocess.Popen[bytes]]]:
    port = free_port()
    variables = {
        "SHOP_ADDRESS": f"127.0.0.1:{port}",
        "ETCDCTL_ENDPOINTS": ",".join(endpoints),
        "ETCDCTL_COMMAND_TIMEOUT": "30s",
        "PYTHONDONTWRITEBYTECODE": "1",
    }
    words = [sys.executable, "-m", "uvicorn", "service:app", f"--port={port}", "--no-access-log"]
    with subprocess.Popen(words, cwd=SHOP, env=plain_environment(variables)) as process:
        try:
            yield variables["SHOP_ADDRESS"], process
        finally:
            process.kill()


def ask(address: str, verb: str, path: str) -> Any:
    """Return the answer, or None while the service is starting or unavailable."""
    try:
        answer = Http(Options(address, timeout_s=WAIT_S)).request(verb, path)
    except ClientError:
        return None
    assert answer.status in (200, 201, 404, 503), answer.body
    return json.loads(answer.body) if answer.status < 300 else None


def order(address: str, count: int) -> list[int]:
    return [until(lambda: ask(address, "POST", "/orders/tea")) for _ in range(count)]


def test_the_shop_survives_the_loss_of_both_leaders() -> None:
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(corum.LocalCluster(members=3))
        leader = cluster.leader()
        # The leader comes first, so that the instances talk to the member that dies.
        endpoints = [cluster.members[name].endpoint for name in (leader, *cluster.followers())]
        shops = dict(stack.enter_context(instance(endpoints)) for _ in range(2))
        client = stack.enter_context(corum.Client(endpoints[1:], timeout_s=WAIT_S))
        client.put("shop/config/report_every", "50ms")
        client.put("shop/config/prices/tea", "4")
        numbers = [number for address in shops for number in order(address, 1)]

        buyers = [beside(order, address, 10) for address in [*shops, *shops]]
        until(lambda: client.get_json("shop/last") > 4)
        cluster.kill(leader)
        numbers += [number for buyer in buyers for number in buyer.result(2 * WAIT_S)]
        assert len(set(numbers)) == len(numbers) == 42

        def status(address: str) -> dict[str, Any]:
            return until(lambda: ask(address, "GET", "/status"))

        asked = next(iter(shops))
        until(lambda: status(asked)["instances"] == sorted(shops))
        leading = until(lambda: status(asked)["leader"])
        shops.pop(leading).terminate()
        (survivor,) = shops
        client.put("shop/config/prices/tea", "5")
        until(
            lambda: (
                (ask(survivor, "GET", f"/orders/{order(survivor, 1)[0]}") or {}).get("price") == 5
            )
        )
        last = client.get_json("shop/last")
        expected = {"instances": [survivor], "leader": survivor, "report": last}
        until(lambda: status(survivor) == expected)


def test_the_examples_own_tests_pass() -> None:
    words = [
        sys.executable,
        "-B",
        "-m",
        "pytest",
        "-c",
        os.devnull,
        "--rootdir=.",
        "-pno:cacheprovider",
    ]
    variables = plain_environment({})
    done = subprocess.run(
        words, cwd=SHOP, env=variables, capture_output=True, text=True, check=False
    )
    assert (done.returncode, "2 passed" in done.stdout) == (0, True), done.stdout + done.stderr
