"""Versions that corum reports."""

import re

import pytest

from corum.common.versions import EMULATED, numbers_of, version_text


@pytest.mark.parametrize("minor", sorted(EMULATED))
def test_the_version_text_has_four_lines(minor: str) -> None:
    """Each line has one word after its label, because scripts parse them."""
    text = version_text(EMULATED[minor])
    words = r"etcd Version: (\d+\.\d+)\.\d+\nGit SHA: \S+\nGo Version: \S+\nGo OS/Arch: \w+/\w+\n"
    match = re.fullmatch(words, text)
    assert match
    assert match[1] == minor
    assert EMULATED[minor].cluster == f"{minor}.0"


@pytest.mark.parametrize(
    ("text", "numbers"),
    [("3.6", (3, 6, 0)), ("3.5.21", (3, 5, 21)), ("3.10.0-rc.1", (3, 10, 0)), ("3.7.x", (3, 7, 0))],
)
def test_a_version_is_parsed_into_numbers(text: str, numbers: tuple[int, int, int]) -> None:
    assert numbers_of(text) == numbers


@pytest.mark.parametrize(
    "text", ["", "3", "not_decided", "3.x", "3.6x", "9" * 5_000 + ".0.0"], ids=len
)
def test_an_invalid_version_is_parsed_as_zeros(text: str) -> None:
    assert numbers_of(text) == (0, 0, 0)
