"""Quoting and parsing of byte strings."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftkv.support.text.terminal import printable
from raftkv_cli.shell.quoting import BadQuotes, is_plain, key_of, line_of, quoted, quoted_text, words_of

# Bytes that mean something to the one or the other, and any.
SPECIAL = st.sampled_from([b'"', b"'", b"\\", b"x", b"0a", b" ", b"\n", b"\0", b"\xff", b"\xc3\xa4"])
DATA = st.one_of(st.lists(SPECIAL).map(b"".join), st.binary())


@pytest.mark.long
@given(st.lists(DATA, max_size=5))
def test_quoted_words_are_read_back(words: list[bytes]) -> None:
    """Any words, each quoted, are the words of the line; and that is one line of ASCII."""
    line = b"  ".join(map(quoted, words))
    assert words_of(line) == words
    assert line.isascii()
    assert b"\n" not in line


@pytest.mark.long
@given(DATA)
def test_a_key_is_read_back_from_its_line(key: bytes) -> None:
    """Any quoted key parses back to itself, and contains no terminal controls."""
    line = line_of(key)
    assert key_of(line) == key
    assert is_plain(line)


@pytest.mark.parametrize(
    ("line", "words"),
    [
        (b" SET  k\tv \n", [b"SET", b"k", b"v"]),
        (rb'"a\x00b" "\n\r\t\a\b" "\"\\\q"', [b"a\0b", b"\n\r\t\a\b", b'"\\q']),
        (rb"'x y' 'it\'s' 'a\nb'", [b"x y", b"it's", rb"a\nb"]),
        (rb'"\x4" "\xZZ"', [b"x4", b"xZZ"]),
        (b"\"\" ''", [b"", b""]),
        (b'a"b c"', [b"ab c"]),
        (b"\xff\xc3\xa4", [b"\xff\xc3\xa4"]),
        (b"", []),
    ],
)
def test_words_are_those_of_redis_cli(line: bytes, words: list[bytes]) -> None:
    """Spaces separate, double quotes have escapes, single quotes have one."""
    assert words_of(line) == words


@pytest.mark.parametrize("line", [b'"a', b"'a", b'"a"b', b"'a''b'", b'x "', b'"\\"', b"'\\'"])
def test_wrong_quotes_are_refused(line: bytes) -> None:
    """A quote that is not closed, or that something follows, is no line: it would not be what was meant."""
    with pytest.raises(BadQuotes):
        words_of(line)


def test_a_key_on_a_line_is_quoted_only_where_it_must() -> None:
    """Plain text stands as it is, spaces and other alphabets included."""
    kept = ("a b", "ä", " x", "it's", 'a"b', "-")
    assert [line_of(key.encode()) for key in kept] == [key.encode() for key in kept]
    assert [line_of(key) for key in (b"", b'"', b"\x1b[2J", b"\xff")] == [b'""', rb'"\""', rb'"\x1b[2J"', rb'"\xff"']
    for wrong in (b'"a', b'"a"b', b'"'):
        with pytest.raises(BadQuotes):
            key_of(wrong)


@pytest.mark.parametrize("text", ["鈴木\u3000花子", "12\u202f000\u00a0€", "کتاب\u200cها", "\U0001fae9", "co\u00adop"])
def test_text_in_any_script_stays_text(text: str) -> None:
    """Beside it, only control characters and those that reorder text are escaped."""
    assert (line_of(text.encode()).decode(), printable(text)) == (text, text)
    data = f'{text}\n\u202e"\\'.encode()
    assert quoted_text(data).decode() == rf'"{text}\n\xe2\x80\xae\"\\"'
    assert words_of(quoted_text(data)) == [data]
    assert printable(f"{text}\x9b\u2066") == rf"{text}\u009b\u2066"
