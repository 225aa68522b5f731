"""Reads TOML settings files. Their keys and values are left to the caller."""

import re
import tomllib
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from raftkv.errors import InvalidSettings
from raftkv.support.text.files import decode_text, read_bytes

MAX_FILE_BYTES: Final = 64 << 10
MAX_KEY_PARTS: Final = 64
"""tomllib needs memory in proportion to the square of the number of parts in a dotted key."""
_MAX_NAME_LETTERS: Final = 64
_KEY_PART: Final = r"""(?:[\w-]++|'[^'\n]*+'|"(?:[^"\\\n]|\\.)*+")"""
_LONG_KEY: Final = re.compile(rf"(?:\.[ \t]*+{_KEY_PART}[ \t]*+){{{MAX_KEY_PARTS}}}")


def read_toml(path: Path) -> dict[str, object]:
    """Read and parse the file at `path`.

    Raises:
        InvalidSettings: The file is unreadable, too large or not valid TOML.
    """
    return parse_toml(read_bytes(path, what="the settings file", max_bytes=MAX_FILE_BYTES), path)


def parse_toml(data: bytes, path: Path) -> dict[str, object]:
    """Parse `data`, the contents of the file at `path`.

    Raises:
        InvalidSettings: The data is not valid TOML.
    """
    text = decode_text(data, what=str(path))
    if (found := _LONG_KEY.search(text)) is not None:
        line = text.count("\n", 0, found.start()) + 1
        raise InvalidSettings(f"{path} has a dotted name of more than {MAX_KEY_PARTS} parts in line {line}")
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        where = str(error).replace("at end of document", f"at its end, line {len(text.splitlines())}")
        raise InvalidSettings(
            f"{path} is not TOML: {where}; each line must be KEY = VALUE, with strings in quotes, "
            "and without typographic quotes or invisible characters"
        ) from error
    except ValueError as error:
        raise InvalidSettings(f"{path} has a number that is too long") from error
    except RecursionError as error:
        raise InvalidSettings(f"{path} has values nested too deeply") from error


def dotted_members(table: Mapping[str, object]) -> Iterator[tuple[str, object]]:
    """Yield the members in `table`. TOML reads an unquoted name with dots, such as db1.example, as nested tables."""
    pending: list[tuple[str, object]] = list(reversed(list(table.items())))
    while pending:
        name, value = pending.pop()
        if isinstance(value, Mapping) and value and len(name) < _MAX_NAME_LETTERS:
            pending += [(f"{name}.{inner}", value[inner]) for inner in reversed(list(value))]
        else:
            yield name, value
