"""Encoded messages with a few bytes changed, for comparing two decoders."""

from typing import Any

from hypothesis import strategies as st


@st.composite
def damaged(draw: Any, messages: st.SearchStrategy[bytes]) -> bytes:
    """Mostly replace bytes, which keeps the lengths valid; sometimes insert or remove some."""
    data = bytearray(draw(messages))
    for _ in range(draw(st.integers(1, 3))):
        at = draw(st.integers(0, len(data)))
        removed, added = draw(st.sampled_from([(1, 1), (1, 1), (2, 2), (0, 1), (1, 0)]))
        data[at : at + removed] = draw(st.binary(min_size=added, max_size=added))
    return bytes(data)
