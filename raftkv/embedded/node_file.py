"""Turns the settings file of `raftkv node` into arguments of `Node`, which validates them.

Relative paths are resolved against the file's directory. The settings of the log and of other commands do not apply.
"""

from __future__ import annotations

import difflib
from collections.abc import Container, Mapping
from pathlib import Path
from typing import Any, Final

from raftkv.errors import InvalidSettings
from raftkv.server.settings import Limits, NodeSettings, PathOrUrl, Tuning, UserField, user_fields
from raftkv.text.files import expand_path, read_bytes, read_text
from raftkv.text.toml import dotted_members, read_toml
from raftkv.text.units import parse_duration_ms, parse_size_bytes

NOT_FOR_EMBEDDED_NODES: Final = frozenset({"log_format", "log_level", "server", "user", "development"})
_MAX_SECRET_BYTES: Final = 4096


def arguments_in(path: Path, overridden: Container[str]) -> dict[str, Any]:
    """Return the arguments that the file at `path` gives, except those that are `overridden`.

    Raises:
        InvalidSettings: The file is unreadable, or has an unknown key or an unusable value.
    """
    known = {
        f"{field.name}_file" if field.type is bytes else field.name: field
        for owner in (NodeSettings, Limits, Tuning)
        for field in user_fields(owner)
    }
    document = read_toml(path)
    arguments: dict[str, Any] = {}
    for key, value in document.items():
        if key in NOT_FOR_EMBEDDED_NODES:
            continue
        if key not in known:
            advice = "".join(f"; did you mean {one}?" for one in difflib.get_close_matches(key[:64].lower(), known, 1))
            raise InvalidSettings(f"{key[:64]!r} in {path} is not a setting{advice}")
        if known[key].name not in overridden:
            arguments[known[key].name] = _argument(known[key], value, path.parent, f"{key} in {path}")
    for member in arguments.get("cluster", ()):
        if member in known and member not in document and member != document.get("name"):
            raise InvalidSettings(f"{member} in {path} is read as a member; write settings above [cluster]")
    if "password" in arguments and _client_user(document) not in ("", "default"):
        raise InvalidSettings(
            f"password_file in {path} belongs to the user that the file names, but a node would give it to the default "
            "user; remove the client's settings, or pass password"
        )
    return arguments


def _client_user(document: Mapping[str, object]) -> object:
    login = str(document.get("server", "")).partition("://")[2].rpartition("@")[0]
    return document.get("user") or login.partition(":")[0]


def _argument(field: UserField, value: object, base: Path, what: str) -> object:
    if field.name == "cluster":
        if not isinstance(value, dict):
            raise InvalidSettings(f'{what} must be a table, with a line NAME = "HOST:PORT" for each member')
        return dict(dotted_members(value))
    if field.type is int and isinstance(value, str) and (field.name.endswith("_ms") or "bytes" in field.name):
        return _quantity(field.name, value, what)
    if field.type in (int, bool):
        if type(value) is not field.type:
            raise InvalidSettings(f"{what} must be {'an integer' if field.type is int else 'true or false'}")
        return value
    if not isinstance(value, str) or "\0" in value:
        raise InvalidSettings(f"{what} must be a string in quotes, without NUL bytes")
    if field.name.endswith("secret"):
        return read_bytes(expand_path(value, base=base), what=what, max_bytes=_MAX_SECRET_BYTES).strip()
    if field.type is bytes:
        text = read_text(expand_path(value, base=base), what=what, max_bytes=_MAX_SECRET_BYTES).strip()
        return text if field.name == "password" else text.encode()
    is_path = field.type is Path or (field.type is PathOrUrl and value and "://" not in value)
    return expand_path(value, base=base) if is_path else value


def _quantity(name: str, text: str, what: str) -> int:
    try:
        number = parse_duration_ms(text) if name.endswith("_ms") else parse_size_bytes(text.removesuffix("/s"))
    except ValueError as error:
        raise InvalidSettings(f"{what} is {text[:64]!r}; {error}") from error
    if number != int(number):
        raise InvalidSettings(f"{what} is not a whole number of milliseconds; round it")
    return int(number)
