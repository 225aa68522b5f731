"""Reads TOML settings files. Their keys and values are left to the caller."""

from __future__ import annotations

import re
import tomllib
import unicodedata
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from raftkv.errors import InvalidSettings
from raftkv.text.files import decode_text

MAX_FILE_BYTES: Final = 64 << 10
_MAX_NAME_LETTERS: Final = 64
_POSITION: Final = re.compile(r"at line (\d+), column (\d+)\)$")
_REMEDIES: Final = {
    "Zs": "replace it with an ordinary space",
    "Cf": "delete it",
    "Pd": "replace it with a hyphen",
    **dict.fromkeys(("Zl", "Zp"), "replace it with a line break"),
    **dict.fromkeys(("Pi", "Pf"), "replace it with a straight quote"),
}
"""By Unicode category, for the characters that web pages and word processors put into text."""


def read_toml(path: Path) -> dict[str, object]:
    """Read and parse the file at `path`.

    Raises:
        InvalidSettings: The file is unreadable or not valid TOML.
    """
    try:
        with path.open("rb") as file:
            data = file.read(MAX_FILE_BYTES + 1)
    except OSError as error:
        raise InvalidSettings(f"the settings file {path} cannot be read: {error.strerror}") from error
    except ValueError as error:  # a NUL byte in the path
        raise InvalidSettings(f"the settings file {str(path)!r} cannot be read: {error}") from error
    return parse_toml(data, path)


def parse_toml(data: bytes, path: Path) -> dict[str, object]:
    """Parse `data`, the contents of the file at `path`.

    Raises:
        InvalidSettings: The data is too large or not valid TOML.
    """
    if len(data) > MAX_FILE_BYTES:
        raise InvalidSettings(f"{path} is larger than {MAX_FILE_BYTES} bytes, the limit for a settings file")
    text = decode_text(data, what=str(path))
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        if cause := _pasting_mistake(text, str(error)):
            raise InvalidSettings(f"{path} is not TOML: {cause}") from error
        where = str(error).replace("at end of document", f"at its end, line {len(text.splitlines())}")
        raise InvalidSettings(
            f"{path} is not TOML: {where}; each line must be KEY = VALUE, with strings in quotes"
        ) from error
    except ValueError as error:
        raise InvalidSettings(f"{path} has a number that is too long") from error
    except RecursionError as error:
        raise InvalidSettings(f"{path} has values nested too deeply") from error


def _pasting_mistake(text: str, error: str) -> str:
    """Describe the remnant of a web page at which the parser failed with `error`; empty if there is none."""
    lines = text.split("\n")
    found = _POSITION.search(error)
    number, column = (int(found[1]), int(found[2])) if found else (len(lines), len(lines[-1]))
    line = lines[number - 1]
    if line.lstrip().startswith("```"):
        return f"line {number} is a Markdown code fence; delete it"
    column = min(column, len(line.rstrip(" ")))  # a string with the wrong closing quote fails at the end of its line
    character = line[column - 1 : column]
    if character.isascii() or (remedy := _REMEDIES.get(unicodedata.category(character))) is None:
        return ""
    name = unicodedata.name(character).lower()
    return f"line {number}, column {column} has a {name} (U+{ord(character):04X}); {remedy}"


def dotted_members(table: Mapping[str, object]) -> Iterator[tuple[str, object]]:
    """Yield the members in `table`. TOML reads an unquoted name with dots, such as db1.example, as nested tables."""
    pending: list[tuple[str, object]] = list(reversed(list(table.items())))
    while pending:
        name, value = pending.pop()
        if isinstance(value, Mapping) and value and len(name) < _MAX_NAME_LETTERS:
            pending += [(f"{name}.{inner}", value[inner]) for inner in reversed(list(value))]
        else:
            yield name, value
