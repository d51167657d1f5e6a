"""Addresses as people type them: parsed if unambiguous, and otherwise refused with a hint."""

import pytest

from corum.common.addresses import BadAddress, parse, split


@pytest.mark.parametrize(
    ("typed", "url"),
    [
        ("127.0.0.1:2379", "http://127.0.0.1:2379"),
        (" 127.0.0.1:2379\r\n", "http://127.0.0.1:2379"),
        ('"http://a.b:1"', "http://a.b:1"),
        ("\u201ca.b:1\u201d", "http://a.b:1"),
        ("HTTPS://Etcd.example:2379/", "https://Etcd.example:2379"),
        ("http://a:1/v3/kv", "http://a:1"),
        ("[::1]:2379", "http://[::1]:2379"),
        ("::1:2379", "http://[::1]:2379"),
        ("0:0:0:0:0:0:0:1:2379", "http://[0:0:0:0:0:0:0:1]:2379"),
        ("HTTP://[FE80::1%25eth0]:1", "http://[FE80::1%eth0]:1"),
        ("unix:/run/etcd.sock", "unix:///run/etcd.sock"),
        ("UNIXS:///run/my etcd.sock", "unixs:///run/my etcd.sock"),
    ],
)
def test_unambiguous_addresses_are_parsed(typed: str, url: str) -> None:
    """Blanks, quotes, capitals, IPv6 with and without brackets."""
    assert parse(typed).url("http") == url


@pytest.mark.parametrize(
    ("typed", "complaint"),
    [
        ("localhost", "the port is missing; write localhost:2379"),
        ("http://localhost/", "the port is missing; write localhost:2379"),
        ("fe80::1", r"the port is missing; write \[fe80::1\]:2379"),
        ("[::1]", r"the port is missing; write \[::1\]:2379"),
        ("a:http", "http is no port"),
        ("a:65536", "65536 is no port"),
        ("ftp://a:1", "write http:// or https://"),
        ("http://root:secret@a:1", "^a:1: user and password have options"),
        ("1:2:3", "write HOST:PORT"),
        ("unix://", "the path of the socket is missing"),
    ],
)
def test_invalid_addresses_get_a_helpful_error(typed: str, complaint: str) -> None:
    """The error suggests a correction, and does not repeat a password."""
    with pytest.raises(BadAddress, match=complaint):
        parse(typed)


def test_lists_may_be_divided_in_any_way() -> None:
    """Addresses may be in one line, in several, or in nested lists. Empty items are ignored."""
    assert split("a:1, b:2\r\nHTTP://c:3\n,") == ["a:1", "b:2", "http://c:3"]
    assert split("a:1;b:2") == ["a:1", "b:2"]
    assert split(["a:1,b:2", " ", "unix:///a b"]) == ["a:1", "b:2", "unix:///a b"]
