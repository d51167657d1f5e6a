"""Client certificates at the JSON gateway and at metrics URLs."""

from __future__ import annotations

import json
import ssl
from contextlib import closing
from http.client import HTTPSConnection
from pathlib import Path

import pytest

from support import production
from support.servers import Program, free_port
from support.waiting import WAIT_S

pytestmark = [pytest.mark.process, pytest.mark.slow]


def context_of(cluster: production.Production, name: str | None) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=cluster.clients_ca.file)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    if name is not None:
        context.load_cert_chain(*cluster.certificate(name))
    return context


def test_a_certificate_without_a_common_name_must_log_in(
    our_program: Program, tmp_path: Path
) -> None:
    with production.running(tmp_path, programs=[our_program]) as cluster:
        member = cluster.members["m1"]
        member.context = context_of(cluster, "")
        for path in ("/v3/kv/put", "/v3/kv/range", "/v3/maintenance/status"):
            assert b"user name is empty" in member.http("POST", path, b'{"key": "aw=="}')[1]
        login = json.dumps({"name": "root", "password": production.PASSWORD}).encode()
        token = json.loads(member.http("POST", "/v3/auth/authenticate", login)[1])["token"]
        headers = {"Authorization": token}
        assert member.http("POST", "/v3/kv/put", b'{"key": "aw=="}', headers=headers)[0] == 200


@pytest.mark.parametrize("demanded", [True, False])
def test_a_metrics_url_demands_a_certificate_or_warns(
    our_program: Program, tmp_path: Path, demanded: bool
) -> None:
    address = f"127.0.0.1:{free_port()}"
    flags = (f"--listen-metrics-urls=https://{address}", f"--metrics-client-cert-auth={demanded}")

    def can_scrape(context: ssl.SSLContext) -> bool:
        with closing(HTTPSConnection(address, timeout=WAIT_S, context=context)) as connection:
            try:
                connection.request("GET", "/metrics")
                return connection.getresponse().status == 200
            except (ssl.SSLError, ConnectionError):
                return False

    with production.running(tmp_path, *flags, programs=[our_program]) as cluster:
        assert can_scrape(context_of(cluster, "scraper"))
        assert can_scrape(context_of(cluster, None)) is not demanded
        assert ("asks for no client certificate" in cluster.members["m1"].log()) is not demanded
