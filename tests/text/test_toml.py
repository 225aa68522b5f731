"""A settings file that was pasted from a web page gets an error that names the character to replace."""

from pathlib import Path

import pytest

from raftkv.errors import InvalidSettings
from raftkv.text.toml import parse_toml

START = '# a comment may have\u00a0one\ndata_dir = "d\u00a0\u2028"\n'


@pytest.mark.parametrize(
    ("line", "character", "replacement"),
    [
        ('name{0}= "n1"', "\u00a0", " "),
        ('{0}name = "n1"', "\u3000", " "),
        ('name = "n1"{0}', "\u202f", " "),
        ('na{0}me = "n1"', "\u200b", ""),
        ("name = {0}n1{0}", "\u201c", '"'),
        ('name = "n1{0}', "\u201d", '"'),
    ],
)
def test_the_character_and_its_line_are_named(line, character, replacement):
    with pytest.raises(InvalidSettings, match=rf"line 3\b.*U\+{ord(character):04X}"):
        parse_toml(f"{START}{line.format(character)}\n".encode(), Path("node.toml"))
    assert parse_toml(f"{START}{line.format(replacement)}\n".encode(), Path("node.toml"))["name"] == "n1"


@pytest.mark.parametrize("line", ["name = n1 # see\u00a0above", "name = \u00e9"])
def test_another_mistake_is_not_blamed_on_such_a_character(line):
    with pytest.raises(InvalidSettings, match="strings in quotes"):
        parse_toml(f"{START}{line}\n".encode(), Path("node.toml"))


def test_a_code_fence_is_named():
    with pytest.raises(InvalidSettings, match="line 1 is a Markdown code fence"):
        parse_toml(b'```toml\nname = "n1"\n```\n', Path("node.toml"))
