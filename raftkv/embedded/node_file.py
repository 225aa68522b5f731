"""Turns the settings file of `raftkv node` into arguments of `Node`, which validates them.

The settings of the log and of other commands do not apply.
"""

from collections.abc import Container
from pathlib import Path
from typing import Any, Final

from raftkv.errors import InvalidSettings
from raftkv.server.settings import Limits, NodeSettings, Tuning, UserField, user_fields
from raftkv.server.settings_file import Kind, SettingsFile, key_of, kind_of, named_user
from raftkv.support.text.passwords import read_passphrase, read_secret
from raftkv.support.text.toml import dotted_members, read_toml
from raftkv.support.text.units import parse_size_bytes, parse_whole_ms

NOT_FOR_EMBEDDED_NODES: Final = frozenset({"log_format", "log_level", "server", "user", "development"})


def arguments_in(path: Path, overridden: Container[str]) -> dict[str, Any]:
    """Return the arguments that the file at `path` gives, except those that are `overridden`.

    Raises:
        InvalidSettings: The file is unreadable, or has unknown keys or unusable values.
    """
    fields = {key_of(field): field for owner in (NodeSettings, Limits, Tuning) for field in user_fields(owner)}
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


def _argument(field: UserField, value: Any, what: str) -> object:
    kind = kind_of(field)
    if kind is Kind.MEMBERS:
        return dict(dotted_members(value))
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
