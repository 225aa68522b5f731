"""A syntax error in a settings file is reported with its place."""

from pathlib import Path

import pytest

from raftkv.errors import InvalidSettings
from raftkv.support.text.toml import MAX_KEY_PARTS, parse_toml

START = '# a comment may have\u00a0one\ndata_dir = "d\u00a0\u2028"\n'


@pytest.mark.parametrize(
    ("line", "column"),
    [('name\u00a0= "n1"', 5), ('na\u200bme = "n1"', 3), ("name = \u201cn1\u201d", 8), ("name = n1", 8), ("```toml", 1)],
)
def test_the_line_and_column_are_named(line, column):
    """They lead to a character from a web page, even if it is invisible."""
    with pytest.raises(InvalidSettings, match=f"line 3, column {column}"):
        parse_toml(f"{START}{line}\n".encode(), Path("node.toml"))


@pytest.mark.parametrize("part", ["a", ' "a\\"." ', "\t'.'", '""'])
@pytest.mark.parametrize("form", ["{} = 1", "[{}]", "[[{}]]", "x = {{ {} = 1 }}"])
def test_a_dotted_key_has_a_limit(part, form):
    def parsed(parts):
        return parse_toml((START + form.format(".".join([part] * parts))).encode(), Path("node.toml"))

    assert len(parsed(MAX_KEY_PARTS)) == 2
    with pytest.raises(InvalidSettings, match="line 3"):
        parsed(MAX_KEY_PARTS + 1)
