"""Without a CA file, HTTP requests trust the system's CAs, as gRPC calls do."""

import re
import ssl
from pathlib import Path

import pytest

from corum import Tls
from corum.client import sockets
from support.certificates import Authority
from support.servers import REPOSITORY


def test_python_and_the_transport_know_the_same_bundles() -> None:
    source = (REPOSITORY / "rust/src/system/unix.rs").read_text()
    listed = source.partition("const CA_FILES")[2].partition("];")[0]
    assert tuple(re.findall(r'"(.*)"', listed)) == sockets.CA_FILES


def test_an_openssl_without_cas_gets_the_systems_unless_others_are_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def trusts_the_system(tls: Tls | None) -> bool:
        return "of-the-system" in str(sockets.tls_context(tls).get_ca_certs())

    nowhere = ssl.get_default_verify_paths()._replace(cafile=None, capath=None)
    monkeypatch.setattr(ssl, "get_default_verify_paths", lambda: nowhere)
    files = (tmp_path / "missing", Authority(tmp_path, "of-the-system").file)
    monkeypatch.setattr(sockets, "CA_FILES", files)
    monkeypatch.delenv("SSL_CERT_FILE", raising=False)
    assert trusts_the_system(None)
    assert not trusts_the_system(Tls(ca_file=Authority(tmp_path, "own").file))
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "missing"))
    assert not trusts_the_system(None)
