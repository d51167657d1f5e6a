"""Varints from the lookup table equal computed ones."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from corum.pb import varints, wire

EDGES = [edge + by for bits in range(0, 64, 7) for edge in (1 << bits,) for by in (-1, 0, 1)]


def test_boundary_values_are_encoded_correctly() -> None:
    """Covers the values on both sides of each change in length."""
    for number in (*EDGES, -1, -(1 << 63), (1 << 64) - 1):
        assert varints.varint(number) == wire.varint(number), number
        data = varints.varint(number)
        assert len(data) == max(1, -(-(number % 2**64).bit_length() // 7))
        assert varints.read_varint(data, 0) == (number % 2**64, len(data))


@pytest.mark.slow
@given(st.integers(-(1 << 63), (1 << 64) - 1))
def test_arbitrary_numbers_are_encoded_correctly(number: int) -> None:
    """Negative ones are the 64-bit two's complement."""
    encoded = varints.varint(number)
    assert encoded == wire.varint(number)
    assert wire.read_varint(encoded, 0) == (number % (1 << 64), len(encoded))
    for data in (encoded, encoded + b"\0", encoded + b"\xff"):
        assert varints.read_varint(data, 0) == wire.read_varint(data, 0)


@pytest.mark.slow
@given(st.lists(st.sampled_from([0, 1, 2, 0x7F, 0x80, 0x80, 0xFF, 0xFF, 0xFF]), max_size=12))
@example([0xFF] * 9 + [0x7F])
@example([0xFF] * 10 + [0])
def test_both_readers_agree_on_any_bytes(octets: list[int]) -> None:
    def read(reader):
        try:
            return reader(bytes(octets), 0)
        except wire.Malformed:
            return None

    assert read(varints.read_varint) == read(wire.read_varint)
