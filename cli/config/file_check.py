"""Checks the values of a settings file with the types of the options that they set."""

from collections.abc import Mapping
from pathlib import Path
from typing import Final

import click
from click.core import ParameterSource

from raftkv.errors import InvalidSettings
from raftkv.server.config.settings_file import Kind, SettingsFile
from raftkv_cli.config.node_types import AddressType, ContactsType, MembersType
from raftkv_cli.config.options import Setting, described, found_in
from raftkv_cli.config.value_types import Milliseconds, PathOrUrlType, Size

_KINDS: Final[dict[type, Kind]] = {  # subclasses come first
    Milliseconds: Kind.DURATION,
    Size: Kind.SIZE,
    click.types.IntParamType: Kind.INTEGER,
    click.types.BoolParamType: Kind.FLAG,
    click.Path: Kind.PATH,
    PathOrUrlType: Kind.PATH_OR_URL,
    AddressType: Kind.ADDRESS,
    ContactsType: Kind.ADDRESS,
    MembersType: Kind.MEMBERS,
}


def checked(
    document: Mapping[str, object], path: Path, known: Mapping[str, Setting], ctx: click.Context
) -> dict[str, object]:
    """Return the valid values in `document` by key, and report the others to the `SettingsProblems` of `ctx`."""
    reading = click.Context(ctx.command, parent=ctx)  # a context in which every value's source is the file

    def convert(key: str, value: object) -> object:
        setting = known[key]
        reading.set_parameter_source(str(setting.name), ParameterSource.DEFAULT_MAP)
        try:
            return setting.type(value, setting, reading)
        except click.BadParameter as error:
            raise InvalidSettings(described(error, setting, reading)) from error

    file = SettingsFile(document, path, {key: _kind(setting) for key, setting in known.items()}, convert)
    found = found_in(ctx)
    found.unusable |= file.unusable
    if file.problems:
        found.report("\n".join(file.problems))
    return file.values


def _kind(setting: Setting) -> Kind:
    return next((kind for click_type, kind in _KINDS.items() if isinstance(setting.type, click_type)), Kind.TEXT)
