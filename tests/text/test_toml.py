"""A syntax error in a settings file is reported with its place."""

from pathlib import Path

import pytest

from raftkv.errors import InvalidSettings
from raftkv.text.toml import parse_toml

START = '# a comment may have\u00a0one\ndata_dir = "d\u00a0\u2028"\n'


@pytest.mark.parametrize(
    ("line", "column"),
    [('name\u00a0= "n1"', 5), ('na\u200bme = "n1"', 3), ("name = \u201cn1\u201d", 8), ("name = n1", 8), ("```toml", 1)],
)
def test_the_line_and_column_are_named(line, column):
    """They lead to a character from a web page, even if it is invisible."""
    with pytest.raises(InvalidSettings, match=f"line 3, column {column}"):
        parse_toml(f"{START}{line}\n".encode(), Path("node.toml"))
