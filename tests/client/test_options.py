"""Options that are checked, or kept within bounds, before any connection is made."""

import pytest

from corum import Tls
from corum.client.options import Options


def test_a_certificate_needs_its_key() -> None:
    """A key also needs its certificate. The message says which is missing."""
    with pytest.raises(ValueError, match="certificate is given without its key"):
        Tls(cert_file="a.crt")
    with pytest.raises(ValueError, match="key is given without its certificate"):
        Tls(key_file="a.key")


@pytest.mark.parametrize(("asked_s", "kept_s"), [(2, 10), (10, 10), (30, 30), (0, 0)])
def test_pings_are_at_least_ten_seconds_apart(asked_s: float, kept_s: float) -> None:
    """etcd closes connections that ping more often. A value of 0 disables pings."""
    assert Options(keepalive_s=asked_s).keepalive_s == kept_s
