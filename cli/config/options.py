"""Options that can also be given by an environment variable and in a settings file, and what is found while they are read.

The three names of a setting follow one rule: the option ``--compact-entries``, the variable ``RAFTKV_COMPACT_ENTRIES``, the key
``compact_entries``. A setting of a table, ``[development]`` say, has the table's name before its own in its variable.

Which of them counts is click's to decide, and in this order: the option, the variable, the file (click's `default_map`), the default.
A variable that is empty counts as not set. A command of the class `SettingsCommand` collects all problems before anything is done; any
other ends with the first. A problem calls a setting by where its value came from, and never shows what belongs to no known setting: it
may be a secret in the wrong place.
"""

from __future__ import annotations

import difflib
import os
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from raftkv.errors import InvalidSettings
from raftkv.server.settings import Address, check_name, flag, initial_members, parse_cluster

PREFIX = "RAFTKV_"
MAX_PROBLEMS = 50
_FOUND = "raftkv.settings"
_COMPARED_LETTERS = 64
_OF_A_SERVICE = re.compile(
    r"(.+_)?(SERVICE_(HOST|PORT(_.+)?)|PORT(_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)?)|(.+_)?ENV_.+"
)
"""What container systems tell about a service that is called raftkv, or raftkv-something."""


@dataclass
class Found:
    """What was found while the settings of a command were read.

    `file` is the settings file, if there is one. `unusable` are the keys whose value in it cannot be used, which are not `missing` as
    well; with a file that cannot be read, nothing is known to be missing.
    """

    collects: bool = False
    file: Path | None = None
    file_is_read: bool = True
    problems: list[str] = field(default_factory=list)
    missing: list[str] = field(default_factory=list)
    unusable: set[str] = field(default_factory=set)

    def report(self, problem: str) -> None:
        """Note `problem`, or raise it where problems are not collected.

        Raises:
            InvalidSettings: with `problem`.
        """
        if not self.collects:
            raise InvalidSettings(problem)
        self.problems.append(problem)

    def raise_problems(self, *, also_missing: bool = True) -> None:
        """End the command if there was any problem.

        Raises:
            InvalidSettings: with a line for each.
        """
        if problems := self.problems + (self.missing if also_missing else []):
            raise InvalidSettings("\n".join(problems))


def found_in(ctx: click.Context) -> Found:
    """What was found while the settings of the command of `ctx` were read."""
    found = ctx.meta.setdefault(_FOUND, Found())
    if not isinstance(found, Found):
        raise TypeError(f"{_FOUND} is {found!r}")
    return found


class SettingsCommand(click.Command):
    """A command that is told all problems of its settings at once. What it does must begin with `Found.raise_problems`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Read the options, and collect what cannot be used."""
        ctx.meta[_FOUND] = Found(collects=True)
        return super().parse_args(ctx, args)


class Setting(click.Option):
    """An option that has a variable and a key in a settings file.

    Args:
        table: the table of the file that the key is in; without it the top.
    """

    def __init__(self, declarations: list[str], *, table: str = "", **attributes: Any) -> None:
        super().__init__(declarations, **attributes)
        self.key = f"{table}.{self.name}" if table else str(self.name)
        self.variable = PREFIX + self.key.replace(".", "_").upper()
        self.envvar = self.variable

    def handle_parse_result(
        self, ctx: click.Context, opts: Mapping[str, Any], args: list[str]
    ) -> tuple[Any, list[str]]:
        """The value from wherever it comes; a problem with it goes to `Found`."""
        found = found_in(ctx)
        try:
            return super().handle_parse_result(ctx, opts, args)
        except click.MissingParameter:
            if found.file_is_read and self.key not in found.unusable:
                found.missing.append(
                    f"{self.opts[0]} is missing; give it, or {self.variable}, or {self.key} in a file (--config)"
                )
            if not found.collects:
                found.raise_problems()
        except (click.BadParameter, InvalidSettings) as error:
            found.report(described(error, self, ctx))
        ctx.params.setdefault(str(self.name), None)  # the command is called all the same, and then says what was found
        return None, args

    def as_options(self, value: object) -> list[str]:
        """The part of a command line that gives this setting `value`."""
        if isinstance(value, bool):
            return [self.opts[0] if value else self.secondary_opts[0]]
        return [self.opts[0], as_text(value)]


def described(error: click.BadParameter | InvalidSettings, setting: click.Parameter, ctx: click.Context) -> str:
    """The problem with a value of `setting`, in words that say where the value came from."""
    if isinstance(error, InvalidSettings):  # its words do
        return str(error)
    return f"{called(ctx, setting)}: {error.message.rstrip('.')}"


def as_text(value: object) -> str:
    """A value as it is written on a command line."""
    if isinstance(value, Mapping):
        return ",".join(f"{name}={address}" for name, address in value.items())
    return str(value).lower() if isinstance(value, bool) else str(value)


def called(ctx: click.Context | None, setting: click.Parameter | None) -> str:
    """What a problem calls `setting`: where its value came from."""
    if ctx is None or setting is None or setting.name is None:
        return "the value"
    if isinstance(setting, Setting):
        source = ctx.get_parameter_source(setting.name)
        if source is ParameterSource.ENVIRONMENT:
            return setting.variable
        if source is ParameterSource.DEFAULT_MAP:
            return f"{setting.key} in {found_in(ctx).file}"
    return flag(setting.name)


def origin(ctx: click.Context, setting: Setting, value: object) -> str:
    """Where the value of `setting` came from, for people who ask."""
    match ctx.get_parameter_source(str(setting.name)):
        case ParameterSource.COMMANDLINE:
            return f"flag {setting.opts[0]}"
        case ParameterSource.ENVIRONMENT:
            return f"environment variable {setting.variable}"
        case ParameterSource.DEFAULT_MAP:
            return f"{found_in(ctx).file}: {setting.key}"
        case _:
            return "not set" if value is None else "default"


def settings_of(command: click.Command) -> dict[str, Setting]:
    """The settings of `command` and of all commands in it, by their keys."""
    found = {option.key: option for option in command.params if isinstance(option, Setting)}
    for one in command.commands.values() if isinstance(command, click.Group) else ():
        found.update(settings_of(one))
    return found


def nearest(name: str, known: Iterable[str]) -> str | None:
    """Which of `known` was meant by `name`: one that begins with it, or else one that is written alike, if there is any."""
    normal = name[:_COMPARED_LETTERS].lower().replace("-", "_")
    names = sorted(known)
    beginning = [one for one in names if len(normal) > 2 and one.startswith(normal)]
    return next(iter(beginning or difflib.get_close_matches(normal, names, n=1, cutoff=0.7)), None)


def _variables_of(command: click.Command) -> Iterator[str]:
    """The variables of all options of `command` and the commands in it."""
    yield from (option.envvar for option in command.params if isinstance(option.envvar, str))
    for one in command.commands.values() if isinstance(command, click.Group) else ():
        yield from _variables_of(one)


def unknown_variables(ctx: click.Context) -> list[tuple[str, str | None]]:
    """The variables that begin as settings do and are none, each with the one that was perhaps meant."""
    own = set(_variables_of(ctx.command))
    others = sorted(name for name in os.environ if name.startswith(PREFIX) and name not in own)
    unsure = [name for name in others if not _OF_A_SERVICE.fullmatch(name.removeprefix(PREFIX))]
    if not unsure:
        return []
    known = set(_variables_of(ctx.find_root().command))  # which loads every command
    lower = {name.removeprefix(PREFIX).lower(): name for name in known}  # what all have in common makes none alike
    unknown = []
    for name in unsure:
        if name not in known:
            meant = nearest(name.removeprefix(PREFIX), lower)
            unknown.append((name, None if meant is None else lower[meant]))
    return unknown


class AddressType(click.ParamType[Address]):
    """HOST:PORT."""

    name = "host:port"

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> Address:
        return value if isinstance(value, Address) else Address.parse(str(value), what=called(ctx, param))


class NameType(click.ParamType[str]):
    """The name of a node or a cluster."""

    name = "name"

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> str:
        check_name(str(value), what=called(ctx, param))
        return str(value)


class MembersType(click.ParamType[dict[str, Address]]):
    """The initial members: NAME=HOST:PORT,… in a text, a table of ``NAME = "HOST:PORT"`` in a file."""

    name = "name=host:port,…"

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> dict[str, Address]:
        what = called(ctx, param)
        if not isinstance(value, Mapping):
            return parse_cluster(str(value), what=what)
        addresses: dict[str, str] = {}
        for name, address in value.items():
            if not isinstance(address, str | Address):
                raise InvalidSettings(
                    f'{what} has no address for {shortened(name)}; write {shortened(name)} = "HOST:PORT"'
                )
            addresses[name] = str(address)
        return initial_members(addresses, what=what)


def shortened(text: object) -> str:
    """`text`, which somebody wrote, fit for one line of a message."""
    shown = str(text)
    if not re.fullmatch(r"[A-Za-z0-9_.-]{1,64}", shown):
        shown = repr(shown if len(shown) <= 64 else shown[:60] + "…")
    return shown
