"""Checks the keys and values of a settings file, for both the command line and `Node`.

The caller names its keys, each with a `Kind`, and converts the values that have the right TOML type. An unknown key is
a problem, and its value is never shown, because it could be a misplaced secret. Relative paths are resolved against
the file's directory, so they do not depend on the working directory.
"""

import difflib
import re
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from enum import Enum, auto
from pathlib import Path
from typing import Final
from urllib.parse import unquote, urlsplit

from raftkv.errors import InvalidSettings
from raftkv.server.config.settings import Address, Contacts, PathOrUrl, UserField
from raftkv.support.text.files import expand_path
from raftkv.support.text.toml import dotted_members

MAX_PROBLEMS: Final = 50
_COMPARED_LETTERS: Final = 64
_TOML_TYPES: Final[dict[type, str]] = {
    str: "a string",
    int: "an integer",
    float: "a float",
    bool: "true or false",
    list: "a list",
    dict: "a table",
}


class Kind(Enum):
    """How a setting is written. An `UNUSED` setting may have any value, and is left out of the result."""

    TEXT = auto()
    ADDRESS = auto()
    PATH = auto()
    PATH_OR_URL = auto()
    FLAG = auto()
    INTEGER = auto()
    DURATION = auto()
    SIZE = auto()
    MEMBERS = auto()
    UNUSED = auto()


_EXAMPLES: Final = {Kind.DURATION: "500ms", Kind.SIZE: "64MB"}


def key_of(field: UserField) -> str:
    """Return the key of a field. A secret is given as a file, and gets the suffix ``_file``."""
    return f"{field.name}_file" if field.type is bytes else field.name


def kind_of(field: UserField) -> Kind:
    """Return how a field is written. The name of a number gives its unit."""
    if field.type is int:
        return Kind.DURATION if field.name.endswith("_ms") else Kind.SIZE if "bytes" in field.name else Kind.INTEGER
    kinds: dict[object, Kind] = {
        Address: Kind.ADDRESS,
        Contacts: Kind.ADDRESS,
        Path: Kind.PATH,
        bytes: Kind.PATH,
        PathOrUrl: Kind.PATH_OR_URL,
        bool: Kind.FLAG,
        dict[str, Address]: Kind.MEMBERS,
    }
    return kinds.get(field.type, Kind.TEXT)


class SettingsFile:
    """The checked contents of a settings file.

    Args:
        document: the parsed file.
        path: where it is.
        kinds: the known keys. A key in a table is ``table.key``.
        convert: returns the final value for a key and its well-typed value, or raises `InvalidSettings`.

    Attributes:
        values: the valid values by key.
        unusable: the known keys whose value is invalid.
        problems: a line for each problem, or for the first `MAX_PROBLEMS` and a count of the others.
    """

    def __init__(
        self,
        document: Mapping[str, object],
        path: Path,
        kinds: Mapping[str, Kind],
        convert: Callable[[str, object], object],
    ) -> None:
        self._path, self._kinds = path, kinds
        self.values: dict[str, object] = {}
        self.unusable: set[str] = set()
        self.problems: list[str] = []
        # These would pass as members, and the cluster would wait for them.
        not_members = {key for key, kind in kinds.items() if kind is Kind.ADDRESS} | self._stray_settings(document)
        for key, value in list(self._known_items(document)):
            if kinds[key] is Kind.UNUSED:
                continue
            try:
                self.values[key] = convert(key, self._well_typed(key, value))
                self._report_misplaced(key, value, not_members)
            except InvalidSettings as error:
                self.unusable.add(key)
                self.problems.append(str(error))
                self._report_misplaced(key, value, set(kinds))
        if len(self.problems) > MAX_PROBLEMS:
            self.problems[MAX_PROBLEMS:] = [f"{path} has {len(self.problems) - MAX_PROBLEMS} more problems"]

    def _stray_settings(self, document: Mapping[str, object]) -> set[str]:
        """Return the keys below [cluster] that are named like a setting, unless they are evidently members.

        A node may be called "server". It is then this node, or shares its peer port with another member, or the file
        also sets `server` at the top.
        """
        table = document.get("cluster")
        if not isinstance(table, Mapping):
            return set()
        ports = {name: one.rpartition(":")[2] for name, one in dotted_members(table) if isinstance(one, str)}
        return {
            name
            for name, port in ports.items()
            if name in self._kinds and name not in document and name != document.get("name")
            if list(ports.values()).count(port) == 1
        }

    def _known_items(self, document: Mapping[str, object]) -> Iterator[tuple[str, object]]:
        """Yield the known keys with their values, and report the others."""
        tables = {key.partition(".")[0] for key in self._kinds if "." in key}
        for key, value in document.items():
            if key in self._kinds and "." not in key:
                yield key, value
            elif key in tables and isinstance(value, Mapping):
                for name, inner in value.items():
                    if (full := f"{key}.{name}") in self._kinds:
                        yield full, inner
                    else:
                        self.problems.append(self._unknown(name, key))
            elif key in tables:
                self.problems.append(
                    f"{key} in {self._path} is {_type_name(value)}; it must be a table, starting with the line [{key}]"
                )
            else:
                self.problems.append(self._unknown(key, ""))
                if isinstance(value, Mapping) and (stray := [name for name in value if name in self._kinds]):
                    advice = f"write this above the first table, not in [{shortened(key)}]"
                    self.problems.append(f"{', '.join(stray)} in {self._path}: {advice}")

    def _unknown(self, name: str, table: str) -> str:
        place = f"[{table}] of {self._path}" if table else str(self._path)
        problem = f"{shortened(name)} in {place} is not a setting"
        if len(self.problems) >= MAX_PROBLEMS:  # the line is not shown, and a suggestion is slow to find
            return problem
        if table and name in self._kinds:
            return f"{problem} of this table; write it above the first table"
        prefix = f"{table}." if table else ""
        names = {key.removeprefix(prefix).partition(".")[0] for key in self._kinds if key.startswith(prefix)}
        suggestion = nearest(name, names)
        return problem + (
            f"; did you mean {suggestion}?" if suggestion else "; `raftkv config show` lists the settings"
        )

    def _well_typed(self, key: str, value: object) -> object:
        """Return `value`, resolved if it is a path, or raise `InvalidSettings`."""
        kind, what = self._kinds[key], f"{key} in {self._path}"
        wanted, words = _wanted_type(key, kind)
        has_unit = kind in _EXAMPLES and isinstance(value, str) and any(one.isalpha() for one in value)
        if type(value) is not wanted and not has_unit:
            raise InvalidSettings(f"{what} is {_type_name(value)}; it must be {words}")
        if type(value) is int and abs(value) >= 1 << 64:  # may be too long to print
            raise InvalidSettings(f"{what} is too large: it is a number of {value.bit_length()} bits")
        if isinstance(value, str) and "\0" in value:
            raise InvalidSettings(f"{what} contains a NUL byte, which is not allowed")
        if kind is Kind.PATH or (kind is Kind.PATH_OR_URL and value and "://" not in str(value)):
            _check_encodable(str(value), what)
            return expand_path(str(value), base=self._path.parent)
        return value

    def _report_misplaced(self, key: str, value: object, settings: set[str]) -> None:
        """Report the members of the table `key` that are among `settings`, or are any setting and have no address."""
        members = dotted_members(value) if isinstance(value, Mapping) else ()
        if inside := [name for name, one in members if name in (settings if isinstance(one, str) else self._kinds)]:
            advice = f"below [{key}] this is read as a member; write settings above the first table"
            self.problems.append(f"{', '.join(inside)} in {self._path}: {advice}")


def _check_encodable(path: str, what: str) -> None:
    try:
        path.encode(sys.getfilesystemencoding())
    except UnicodeEncodeError as error:
        raise InvalidSettings(
            f"{what} is not a valid path in this {error.encoding} locale; set PYTHONUTF8=1"
        ) from error


def _wanted_type(key: str, kind: Kind) -> tuple[type, str]:
    """Return the Python type of a setting's TOML values, and a description of it."""
    if kind in _EXAMPLES:
        return int, f'an integer, without quotes, or a string with a unit, such as "{_EXAMPLES[kind]}"'
    if kind is Kind.INTEGER:
        return int, "an integer, without quotes"
    if kind is Kind.FLAG:
        return bool, "true or false, without quotes"
    if kind is Kind.MEMBERS:
        return dict, f'a table: a line [{key}], and below it a line NAME = "HOST:PORT" for each'
    return str, "a string in quotes"


def _type_name(value: object) -> str:
    return _TOML_TYPES.get(type(value), "a date or time")


def named_user(key: str, value: str) -> str:
    """Return the user that the client setting `user` or `server` names, or an empty string."""
    try:
        return value if key == "user" else unquote(urlsplit(value).username or "")
    except ValueError:  # a malformed URL
        return ""


def nearest(name: str, known: Iterable[str]) -> str | None:
    """Suggest the name in `known` that `name` is a prefix of, or else the most similar one, or None."""
    normal = name[:_COMPARED_LETTERS].lower().replace("-", "_")
    names = sorted(known)
    beginning = [one for one in names if len(normal) > 2 and one.startswith(normal)]
    return next(iter(beginning or difflib.get_close_matches(normal, names, n=1, cutoff=0.7)), None)


def shortened(text: object) -> str:
    """Return user-supplied `text` shortened and, if necessary, quoted to fit in a one-line message."""
    shown = str(text)
    if not re.fullmatch(r"[A-Za-z0-9_.-]{1,64}", shown):
        shown = repr(shown if len(shown) <= 64 else shown[:60] + "…")
    return shown
