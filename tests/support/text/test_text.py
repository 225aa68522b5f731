"""Files, paths, units and terminal output as people write and read them."""

import codecs
import io
from pathlib import Path

import pytest

from raftkv.errors import InvalidRequest, InvalidSettings
from raftkv.support.text.files import expand_path, plain_secret, read_text, tilde_warning
from raftkv.support.text.streams import as_utf8
from raftkv.support.text.terminal import printable
from raftkv.support.text.units import parse_duration_ms, parse_size_bytes
from tests.support.text.saved import SAVED

TEXT = "first line\nzwölf 上\n"  # in UTF-16, the last letter contains the byte of a line feed


@pytest.mark.parametrize("save", SAVED.values(), ids=SAVED)
def test_a_file_reads_the_same_however_it_was_saved(save, tmp_path):
    """This holds for a whole file, a stream and a secret."""
    (tmp_path / "file").write_bytes(save(TEXT))
    assert read_text(tmp_path / "file", what="--file") == TEXT
    assert as_utf8(io.BytesIO(save(TEXT))).read().replace(b"\r\n", b"\n") == TEXT.encode()
    assert plain_secret(save("a secret of one line\n").strip()) == b"a secret of one line"


def test_unreadable_text_is_refused_with_its_place(tmp_path):
    """The error names the line or the limit."""
    (tmp_path / "file").write_bytes(TEXT[:-2].encode("latin-1"))
    with pytest.raises(InvalidSettings, match="line 2"):
        read_text(tmp_path / "file", what="--file")
    with pytest.raises(InvalidSettings, match="5 bytes"):
        read_text(tmp_path / "file", what="--file", max_bytes=5)
    with pytest.raises(InvalidRequest):
        as_utf8(io.BytesIO(codecs.BOM_UTF16_LE + b"a")).read()


def test_binary_data_is_unchanged():
    """Secrets and values need not be text."""
    data = bytes(range(128, 256)) + b"\r\n\r"
    assert (plain_secret(data), as_utf8(io.BytesIO(data)).read()) == (data, data)


@pytest.mark.parametrize("secret", [b"a\0bcdefg", b"\0abcdefg", b"a\0\0\0b\0\0\0", b"\0\0\0a\0\0\0b", b"a\0"])
def test_a_binary_secret_that_resembles_utf16_or_utf32_is_unchanged(secret):
    """Otherwise nodes of two releases would derive different keys from it."""
    assert plain_secret(secret) == secret


def test_a_tilde_is_home_unless_data_is_already_there(tmp_path, monkeypatch):
    """Release 0.1.0 created a directory named ~, and a node must not start empty beside it."""
    monkeypatch.setenv("HOME", "/home/user")
    literal = tmp_path / "~" / "data"
    literal.mkdir(parents=True)
    assert expand_path("~/data", base=tmp_path) == Path("/home/user/data")
    (literal / "lock").touch()
    assert expand_path("~/data", base=tmp_path) == literal
    assert (str(literal) in tilde_warning(literal), tilde_warning(tmp_path)) == (True, "")


def test_units():
    """Sizes follow redis.conf."""
    assert [parse_duration_ms(text) for text in ("500ms", "1.5 S", "1h30m", "2days")] == [500, 1500, 54e5, 1728e5]
    assert [parse_size_bytes(text) for text in ("64MB", "64 mib", "64Mi", "1k")] == [64 << 20] * 3 + [1000]


@pytest.mark.parametrize("text", ["", "5", "ms", "1,5s", "-1s", "5MB", "1s2", "9" * 99 + "s"])
def test_an_ambiguous_duration_is_refused(text):
    """Nothing is guessed."""
    with pytest.raises(ValueError, match="500ms"):
        parse_duration_ms(text)


def test_control_characters_are_written_out():
    """Letters stay, and a second pass changes nothing."""
    shown = printable("é\x1b[2J\x9b\u202e\n".encode() + b"\xff")
    assert shown == printable(shown) == r"é\x1b[2J\u009b\u202e\n\xff"
