"""A client that lives long uses the certificate files as they are at each connection."""

from pathlib import Path

import pytest

from corum.client.options import Tls
from corum.client.sockets import CurrentContext
from support.certificates import Authority


def test_http_takes_changed_files_and_keeps_the_last_pair_that_matched(tmp_path: Path) -> None:
    old, new = Authority(tmp_path, "old"), Authority(tmp_path, "new")
    cert, key = old.issue("client", "app")
    tls = Tls(ca_file=old.file, cert_file=cert, key_file=key)
    current = CurrentContext(tls)
    first = current.get()
    assert current.get() is first

    new_cert, new_key = new.issue("next", "app")
    Path(new_cert).replace(cert)
    assert current.get() is first
    with pytest.raises(OSError, match=r"(?i)mismatch"):
        CurrentContext(tls).get()
    Path(new_key).replace(key)
    Path(new.file).replace(old.file)
    [trusted] = current.get().get_ca_certs()
    assert trusted["subject"] == ((("commonName", "new"),),)

    Path(key).unlink()
    assert current.get().get_ca_certs() == [trusted]
