"""Revisions and key-values as bytes: the keys and values of etcd's `key` bucket.

A revision is (main, sub): main counts transactions of the whole store, sub the operations inside
one. Its stored form sorts in numeric order: main u64, `_`, sub u64, big endian, followed by `t` for
a tombstone. Values are mvccpb.KeyValue, encoded here by hand since protobuf would cost three times
as much; golden tests compare the bytes with Go's. Pure functions only.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import repeat
from struct import Struct
from typing import Final

from corum.common.values import value
from corum.pb.varints import varint

REVISION_BYTES: Final = 17
TOMBSTONE: Final = b"t"

_REVISION: Final = Struct(">QcQ")
_STONE: Final = Struct(">QcQc")
MAIN: Final = Struct(">Q")

_SIGNED: Final = 1 << 64

Change = tuple[int, bytes, bytes | None]
"""One write: main revision, key, stored KeyValue bytes (None: the key was deleted)."""


def stored_key(main: int, sub: int) -> bytes:
    """Encode (main, sub) as a put's key in the `key` bucket. Tombstones append `TOMBSTONE`."""
    return _REVISION.pack(main, b"_", sub)


def stored_tombstone(main: int, sub: int) -> bytes:
    """Return the stored key of a tombstone at (main, sub)."""
    return _STONE.pack(main, b"_", sub, TOMBSTONE)


def stored_tombstones(main: int, sub: int, number: int) -> list[bytes]:
    """Return the stored keys of `number` tombstones from (main, sub) on."""
    subs = range(sub, sub + number)
    return list(map(_STONE.pack, repeat(main), repeat(b"_"), subs, repeat(TOMBSTONE)))


def from_stored_key(stored: bytes) -> tuple[int, int]:
    """Decode the stored key of a put or tombstone into (main, sub)."""
    main, _, sub = _REVISION.unpack(stored[:REVISION_BYTES])
    return main, sub


def main_of(stored: bytes) -> int:
    return MAIN.unpack_from(stored)[0]


def is_tombstone(stored: bytes) -> bool:
    return len(stored) > REVISION_BYTES


def read_varint(data: bytes, at: int) -> tuple[int, int]:
    """Return the unsigned varint at `at` and the offset after it."""
    number = data[at]
    at += 1
    if number >= 0x80:
        number &= 0x7F
        shift = 7
        while True:
            byte = data[at]
            at += 1
            number |= (byte & 0x7F) << shift
            if byte < 0x80:
                break
            shift += 7
    return number, at


@value
class KeyValue:
    """mvccpb.KeyValue."""

    key: bytes
    create_revision: int = 0
    mod_revision: int = 0
    version: int = 0
    value: bytes = b""
    lease: int = 0


def encode_kv(
    key: bytes, create_revision: int, mod_revision: int, version: int, data: bytes, lease: int
) -> bytes:
    """Encode a live key's KeyValue, omitting zero and empty fields as Go does."""
    mod = varint(mod_revision)
    return b"\n%b%b\x10%b\x18%b\x20%b%b%b%b" % (
        varint(len(key)),
        key,
        mod if create_revision == mod_revision else varint(create_revision),
        mod,
        varint(version),
        b"\x2a" + varint(len(data)) if data else b"",
        data,
        b"\x30" + varint(lease) if lease else b"",
    )


def encode_tombstones(keys: Sequence[bytes]) -> list[bytes]:
    """Encode each key's tombstone value, which is a KeyValue with only the key set."""
    heads = {size: b"\n" + varint(size) for size in set(map(len, keys))}
    if len(heads) == 1:
        (head,) = heads.values()
        return [head + key for key in keys]
    return [heads[len(key)] + key for key in keys]


def key_of(kv: bytes) -> bytes:
    """Return the key of an encoded KeyValue, which is its first field."""
    if not kv:  # the row that Go's `etcdutl snapshot restore --bump-revision` writes
        return b""
    assert kv[0] == 0x0A, f"KeyValue begins with {kv[0]:#x}, not with its key"
    size = kv[1]
    if size < 0x80:
        return kv[2 : 2 + size]
    size, at = read_varint(kv, 1)
    return kv[at : at + size]


def index_fields(kv: bytes) -> tuple[bytes, int, int, int]:
    """Decode the fields that the index keeps: key, create revision, version and lease.

    The value is skipped because it may be large. A tombstone has only the key.
    """
    key = key_of(kv)
    create = version = lease = 0
    at, end = len(key) + 1, len(kv)
    at += len(varint(len(key)))
    while at < end:
        tag = kv[at]
        number, at = read_varint(kv, at + 1)
        if tag == 0x10:
            create = number
        elif tag == 0x20:
            version = number
        elif tag == 0x2A:
            at += number
        elif tag == 0x30:
            lease = number - _SIGNED if number >> 63 else number
        elif tag != 0x18:
            raise ValueError(f"KeyValue with the tag {tag:#x} behind its key")
    return key, create, version, lease


def decode_kv(kv: bytes) -> KeyValue:
    """Decode a KeyValue, whose fields may be in any order."""
    key = data = b""
    create = mod = version = lease = 0
    at, end = 0, len(kv)
    while at < end:
        tag = kv[at]
        number, at = read_varint(kv, at + 1)
        if tag == 0x0A:
            key = kv[at : at + number]
            at += number
        elif tag == 0x10:
            create = number
        elif tag == 0x18:
            mod = number
        elif tag == 0x20:
            version = number
        elif tag == 0x2A:
            data = kv[at : at + number]
            at += number
        elif tag == 0x30:
            lease = number - _SIGNED if number >> 63 else number
        else:
            raise ValueError(f"KeyValue with an unknown tag {tag:#x}")
    return KeyValue(key, create, mod, version, data, lease)
