"""TOML settings files, which are validated completely before any value is used.

One file serves all commands, and each command takes the settings that it has. A key that no command has is rejected. So
is a value of the wrong type or out of range, even if an option or variable overrides it. All problems are reported at
once, except that a TOML syntax error ends the parsing. Relative paths are resolved against the file's directory, so
they do not depend on the working directory.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, TypeVar

import click
from click.core import ParameterSource

from raftkv.errors import InvalidSettings
from raftkv.text.files import expand_path
from raftkv.text.toml import MAX_FILE_BYTES as MAX_FILE_BYTES
from raftkv.text.toml import dotted_members
from raftkv.text.toml import parse_toml as parse_toml
from raftkv.text.toml import read_toml as read_toml
from raftkv_cli.config.options import (
    MAX_PROBLEMS,
    PREFIX,
    AddressType,
    MembersType,
    Setting,
    SettingsProblems,
    described,
    found_in,
    nearest,
    settings_of,
    shortened,
)
from raftkv_cli.config.value_types import PathOrUrlType, Quantity, UserPath

_Function = TypeVar("_Function", bound=Callable[..., Any])


class _OneFile(UserPath):
    """A path that is never split at separators when it comes from an environment variable."""

    def split_envvar_value(self, rv: str) -> list[str]:
        return [rv]


def config_option(function: _Function) -> _Function:
    """Add the --config option, whose file supplies the defaults for the command's settings."""
    return click.option(
        "--config",
        type=_OneFile(),
        multiple=True,
        is_eager=True,
        expose_value=False,
        envvar=f"{PREFIX}CONFIG",
        show_envvar=True,
        callback=_use,
        metavar="FILE",
        help="Read settings from this TOML file. Options and environment variables override it.",
    )(function)


def _use(ctx: click.Context, option: click.Parameter, files: tuple[Path, ...]) -> None:
    """Load the settings file, if one is given, as the command's `default_map`."""
    found = found_in(ctx)
    if not files:
        return
    found.file = files[0]
    try:
        if len(files) > 1:
            raise InvalidSettings(f"--config is given {len(files)} times; only one settings file is allowed")
        document = read_toml(files[0])
    except InvalidSettings as error:
        found.file_is_read = False
        found.report(str(error))
        return
    values = found.values = checked(document, settings_of(ctx.find_root().command), ctx)
    own = [one for one in ctx.command.params if isinstance(one, Setting)]
    ctx.default_map = {str(one.name): values[one.key] for one in own if one.key in values}


def checked(document: Mapping[str, object], known: Mapping[str, Setting], ctx: click.Context) -> dict[str, object]:
    """Return the valid values in `document` by setting key, and report the others to the `SettingsProblems` of
    `ctx`."""
    found = found_in(ctx)
    reading = click.Context(ctx.command, parent=ctx)  # a context in which every value's source is the file
    addresses = {key: one for key, one in known.items() if isinstance(one.type, AddressType)}
    addresses |= {key: known[key] for key in _stray_settings(document, known)}
    values: dict[str, object] = {}
    problems: list[str] = []
    for key, value in _flat(document, known, found, problems):
        reading.set_parameter_source(str(known[key].name), ParameterSource.DEFAULT_MAP)
        try:
            values[key] = _value(known[key], value, found, reading)
            # An address setting would pass as a member, and the cluster would wait for it.
            problems += _misplaced_settings(key, value, addresses, found)
        except (click.BadParameter, InvalidSettings) as error:
            found.unusable.add(key)
            problems += [described(error, known[key], reading), *_misplaced_settings(key, value, known, found)]
    if len(problems) > MAX_PROBLEMS:
        problems[MAX_PROBLEMS:] = [f"{found.file} has {len(problems) - MAX_PROBLEMS} more problems"]
    if problems:
        found.report("\n".join(problems))
    return values


def _stray_settings(document: Mapping[str, object], known: Mapping[str, Setting]) -> list[str]:
    """Return the keys below [cluster] that are named like a setting, unless they are evidently members.

    A node may be called "server". It is then this node, or shares its peer port with another member, or the file also
    sets `server` at the top.
    """
    table = document.get("cluster")
    if not isinstance(table, Mapping):
        return []
    ports = {name: address.rpartition(":")[2] for name, address in dotted_members(table) if isinstance(address, str)}
    return [
        name
        for name, port in ports.items()
        if name in known and name not in document and name != document.get("name")
        if list(ports.values()).count(port) == 1
    ]


def _flat(
    document: Mapping[str, object], known: Mapping[str, Setting], found: SettingsProblems, problems: list[str]
) -> list[tuple[str, object]]:
    """Return the known settings in `document` as (``table.key``, value) pairs. Add unknown keys to `problems`."""
    tables = {key.partition(".")[0] for key in known if "." in key}
    flat: list[tuple[str, object]] = []
    for key, value in document.items():
        if key in known and "." not in key:
            flat.append((key, value))
        elif key in tables and isinstance(value, Mapping):
            for name, inner in value.items():
                if (full := f"{key}.{name}") in known:
                    flat.append((full, inner))
                else:
                    problems.append(_unknown(name, key, known, found, len(problems)))
        elif key in tables:
            problems.append(
                f"{key} in {found.file} is {kind_of(value)}; it must be a table, starting with the line [{key}]"
            )
        else:
            problems.append(_unknown(key, "", known, found, len(problems)))
            if isinstance(value, Mapping) and (stray := [name for name in value if name in known]):
                problems.append(
                    f"{', '.join(stray)} in {found.file}: write this above the first table, not in [{shortened(key)}]"
                )
    return flat


def _unknown(name: str, table: str, known: Mapping[str, Setting], found: SettingsProblems, before: int) -> str:
    """Return the message for an unknown key. Skip the search for a suggestion if `before` problems already fill the
    report."""
    place = f"[{table}] of {found.file}" if table else str(found.file)
    problem = f"{shortened(name)} in {place} is not a setting"
    if before >= MAX_PROBLEMS:
        return problem
    if table and name in known:
        return f"{problem} of this table; write it above the first table"
    prefix = f"{table}." if table else ""
    names = {key.removeprefix(prefix).partition(".")[0] for key in known if key.startswith(prefix)}
    suggestion = nearest(name, names)
    return problem + (f"; did you mean {suggestion}?" if suggestion else "; `raftkv config show` lists the settings")


def _value(setting: Setting, value: object, found: SettingsProblems, reading: click.Context) -> object:
    """Convert `value` to the setting's type.

    Raises:
        click.BadParameter, InvalidSettings: The value is invalid.
    """
    wanted, words = wanted_type(setting)
    if type(value) is not wanted and not (isinstance(setting.type, Quantity) and _has_unit(value)):
        raise InvalidSettings(f"{setting.key} in {found.file} is {kind_of(value)}; it must be {words}")
    if type(value) is int and abs(value) >= 1 << 64:  # may be too long to print
        raise InvalidSettings(
            f"{setting.key} in {found.file} is too large: it is a number of {value.bit_length()} bits"
        )
    if isinstance(value, str) and "\0" in value:
        raise InvalidSettings(f"{setting.key} in {found.file} contains a NUL byte, which is not allowed")
    is_local = isinstance(setting.type, PathOrUrlType) and bool(value) and "://" not in str(value)
    if (is_local or isinstance(setting.type, click.Path)) and found.file is not None:
        value = expand_path(str(value), base=found.file.parent)
    return setting.type(value, setting, reading)


def _has_unit(value: object) -> bool:
    return isinstance(value, str) and any(one.isalpha() for one in value)


def _misplaced_settings(key: str, value: object, known: Mapping[str, Setting], found: SettingsProblems) -> list[str]:
    """Report top-level settings that were written below the table `key`, and so were parsed as part of it."""
    inside = [name for name, _ in dotted_members(value) if name in known] if isinstance(value, Mapping) else []
    advice = f"below [{key}] this is read as a member; write settings above the first table"
    return [f"{', '.join(inside)} in {found.file}: {advice}"] if inside else []


def wanted_type(setting: Setting) -> tuple[type, str]:
    """Return the Python type of a setting's TOML values, and a description of it."""
    if isinstance(setting.type, Quantity):
        return int, f'an integer, without quotes, or a string with a unit, such as "{setting.type.example}"'
    if isinstance(setting.type, click.types.IntParamType):
        return int, "an integer, without quotes"
    if isinstance(setting.type, click.types.BoolParamType):
        return bool, "true or false, without quotes"
    if isinstance(setting.type, MembersType):
        return dict, f'a table: a line [{setting.key}], and below it a line NAME = "HOST:PORT" for each'
    return str, "a string in quotes"


def kind_of(value: object) -> str:
    """Describe the type of a TOML value."""
    words = {
        str: "a string",
        int: "an integer",
        float: "a float",
        bool: "true or false",
        list: "a list",
        dict: "a table",
    }
    return words.get(type(value), "a date or time")
