"""Turns settings, as they are written for `raftkv node`, into arguments of `Node`, which validates them.

They come from a settings file or from keyword arguments. The settings of the log and of other commands do not apply.
"""

import os
from collections.abc import Container, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from raftkv.errors import InvalidSettings
from raftkv.server.config.settings import Limits, NodeSettings, Tuning, UserField, user_fields
from raftkv.server.config.settings_file import Kind, SettingsFile, key_of, kind_of, named_user, nearest
from raftkv.support.text.files import expand_path
from raftkv.support.text.passwords import read_passphrase, read_secret
from raftkv.support.text.toml import dotted_members, read_toml
from raftkv.support.text.units import parse_size_bytes, parse_whole_ms

NOT_FOR_EMBEDDED_NODES: Final = frozenset({"log_format", "log_level", "server", "user", "development"})


def arguments_in(path: Path, overridden: Container[str]) -> dict[str, Any]:
    """Return the arguments that the file at `path` gives, except those that are `overridden`.

    Raises:
        InvalidSettings: The file is unreadable, or has unknown keys or unusable values.
    """
    fields = _fields()
    kinds = {key: Kind.UNUSED if field.name in overridden else kind_of(field) for key, field in fields.items()}
    kinds |= dict.fromkeys(NOT_FOR_EMBEDDED_NODES, Kind.UNUSED)
    document = read_toml(path)
    file = SettingsFile(document, path, kinds, lambda key, value: _argument(fields[key], value, f"{key} in {path}"))
    if file.problems:
        raise InvalidSettings("\n".join(file.problems))
    users = (named_user(key, str(document.get(key, ""))) for key in ("user", "server"))
    if "password_file" in file.values and next(filter(None, users), "default") != "default":
        raise InvalidSettings(
            f"password_file in {path} belongs to the user that the file names, but a node would give it to the default "
            "user; remove the client's settings, or pass password"
        )
    return {fields[key].name: value for key, value in file.values.items()}


def read_secret_files(given: dict[str, Any]) -> None:
    """Replace arguments such as `secret_file` with those that take the file's content. Raises `InvalidSettings`."""
    for key, field in _fields().items():
        if key == field.name or key not in given:
            continue
        if (path := given.pop(key)) is None:
            given.setdefault(field.name, None)
        elif not isinstance(path, str | os.PathLike):
            raise InvalidSettings(f"{key} has type {type(path).__name__}; it must be a path, or None")
        elif given.get(field.name) is not None:
            raise InvalidSettings(f"both {key} and {field.name} are given; give only one")
        else:
            given[field.name] = _argument(field, expand_path(path), key)


def numeric_settings(given: Mapping[str, object]) -> tuple[Limits, Tuning]:
    """Return the settings for the keyword arguments that `Node` does not name. Raises `InvalidSettings`."""
    limits, tuning = (
        {
            one.name: _number(one, given[one.name], getattr(owner, one.name))
            for one in user_fields(owner)
            if one.name in given
        }
        for owner in (Limits, Tuning)
    )
    if unknown := min(given.keys() - limits.keys() - tuning.keys(), default=None):
        if unknown.startswith("log_") and unknown in NOT_FOR_EMBEDDED_NODES:
            raise InvalidSettings(f'{unknown} is only for `raftkv node`; configure the logger "raftkv" in the program')
        advice = f"did you mean {other}?" if (other := nearest(unknown, _fields())) else "see the settings reference"
        raise InvalidSettings(f"there is no setting {unknown}; {advice}")
    return Limits(**limits), Tuning(**tuning)


def _number(field: UserField, value: object, default: int | None) -> Any:
    if value is None and default is None:
        return None
    number, least, most = _argument(field, value, field.name), field.about.minimum, field.about.maximum
    is_low = isinstance(number, int) and least is not None and number < least
    if is_low or not isinstance(number, int) or (most is not None and number > most):
        unit = {Kind.DURATION: "a duration in milliseconds", Kind.SIZE: "a size in bytes"}.get(
            kind_of(field), "an integer"
        )
        advice = (is_low and field.about.if_too_low) or f"it must be {unit} from {least} to {most}"
        raise InvalidSettings(f"{field.name} is {value!r}; {advice}")
    return number


def _fields() -> dict[str, UserField]:
    return {key_of(field): field for owner in (NodeSettings, Limits, Tuning) for field in user_fields(owner)}


def _argument(field: UserField, value: Any, what: str) -> object:
    kind = kind_of(field)
    if kind is Kind.MEMBERS:
        return dict(dotted_members(value))
    if field.type is int and isinstance(value, str):
        with suppress(ValueError):
            return int(value)
    if kind in (Kind.DURATION, Kind.SIZE) and isinstance(value, str):
        try:
            return parse_whole_ms(value) if kind is Kind.DURATION else parse_size_bytes(value)
        except ValueError as error:
            raise InvalidSettings(f"{what} is {value[:64]!r}; {error}") from error
    if field.name.endswith("secret"):
        return read_secret(value, what=what)
    if field.type is bytes:
        passphrase = read_passphrase(value, what=what)
        return passphrase.decode() if field.name == "password" else passphrase
    return value
