"""Text as people save it."""

import json

import pytest

from corum.common.textfiles import TextError, decode, read_settings

TEXT = 'name: "Müller €"\r\nport: 80\n'


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be", "utf-32"])
def test_every_unicode_encoding_decodes_to_the_same_text(encoding: str) -> None:
    """Notepad, PowerShell and Excel write byte-order marks. Line endings are preserved."""
    data = TEXT.encode(encoding)
    if encoding == "utf-16-be":
        assert decode(b"\xfe\xff" + data) == TEXT
    assert decode(data) == TEXT


def test_a_code_page_error_names_the_line_and_character() -> None:
    with pytest.raises(TextError, match=r"line 2: the byte 0xfc .* 'ü'.*: save the file as UTF-8"):
        decode("port: 80\rname: Müller\r".encode("cp1252"))


def test_short_and_empty_texts_are_utf_8() -> None:
    assert [decode(data) for data in (b"", b"a", b"a\0", b"\0")] == ["", "a", "a\0", "\0"]


def test_a_code_page_is_tolerated_in_comments() -> None:
    """The settings of such a file are read correctly."""
    lines = "# für den Server\nport=80\n".encode("cp1252")
    assert read_settings(lines, lambda text: text.splitlines()[1]) == "port=80"
    with pytest.raises(TextError, match="line 1"):
        read_settings(lines, str.splitlines)


def test_an_encoding_error_names_the_line_of_a_setting_and_skips_comments():
    lines = "# für\r\nport=80\r\nname=Müller\r\n".encode("cp1252")
    with pytest.raises(TextError, match="line 3: the byte 0xfc"):
        read_settings(lines, str.splitlines)


def test_a_markdown_code_fence_is_ignored() -> None:
    """Such text is often copied from a chat. Line numbers are preserved."""
    assert read_settings(b'```json\n{"a": 1}\n```\n', json.loads) == {"a": 1}
    with pytest.raises(json.JSONDecodeError, match="line 3"):
        read_settings(b"```\n{\n?}\n```", json.loads)
