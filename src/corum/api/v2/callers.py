"""The caller of a v2 request by its credentials, and a cache of checked passwords. Pure."""

from __future__ import annotations

import hashlib
from base64 import b64decode
from typing import Final

from corum.api.v2.permissions import ROOT, Document
from corum.values import value

REMEMBERED_MAX: Final = 10_000


@value
class Caller:
    """The user that the credentials of a request prove."""

    user: str = ""
    """A user of the cluster; "" for none."""
    is_root: bool = False
    """Whether the user has the role root."""
    v2_user: Document | None = None
    """A user of the v2 API."""
    is_wrong: bool = False
    """Whether credentials were given that match no user."""

    @property
    def is_v2_root(self) -> bool:
        """The user of the v2 API has role root there."""
        return self.v2_user is not None and ROOT in (self.v2_user.get("roles") or ())


class Results:
    """Which hashes a password matched, so that not every request costs 50 ms of bcrypt.

    Wrong passwords are remembered too: a program that repeats an old one costs nothing, and is no
    guesser. Only digests are kept, made with a key of this process. Bound: `REMEMBERED_MAX`.
    """

    def __init__(self, key: bytes) -> None:
        self._key = key
        self._found: dict[bytes, frozenset[bytes]] = {}

    def digest(self, name: str, password: str, hashes: tuple[bytes, ...]) -> bytes:
        """Key of a checked password in the cache. It changes with the stored hashes."""
        parts = [text.encode("utf-8", "surrogateescape") for text in (name, password)]
        return hashlib.blake2b(b"\0".join((*parts, *hashes)), key=self._key).digest()

    def get(self, digest: bytes) -> frozenset[bytes] | None:
        """The answer; None if it is not known."""
        return self._found.get(digest)

    def put(self, digest: bytes, found: frozenset[bytes]) -> None:
        """Remember an answer."""
        if len(self._found) >= REMEMBERED_MAX:
            self._found.clear()
        self._found[digest] = found


def hash_of(user: Document | None) -> bytes:
    """Return a v2 user's password hash, or b"" for an unknown user."""
    return str((user or {}).get("password", "")).encode()


def basic(header: str) -> tuple[str, str]:
    """Return user and password of an Authorization header; both are empty if it is invalid."""
    scheme, _, text = header.partition(" ")
    if scheme.lower() != "basic":
        return "", ""
    try:
        decoded = b64decode(text, validate=True).decode("utf-8", "surrogateescape")
    except ValueError:
        return "", ""
    name, colon, password = decoded.partition(":")
    return (name, password) if colon else ("", "")
