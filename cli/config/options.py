"""Options that can also be set by an environment variable or in a settings file, and the collection of their errors.

The three names of a setting follow one pattern: the option ``--compact-entries``, the variable
``RAFTKV_COMPACT_ENTRIES`` and the key ``compact_entries``. The variable of a setting in a table, such as
``[development]``, includes the table's name.

click applies the precedence: option, variable, file (click's `default_map`), default. An empty variable counts as
unset. A `SettingsCommand` collects all problems before it does anything; other commands stop at the first. An error
message names a setting by the source of its value. It never shows the value of an unknown setting, which could be a
misplaced secret.
"""

import os
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from raftkv.errors import InvalidSettings

PREFIX = "RAFTKV_"
_PROBLEMS_KEY = "raftkv.settings"
_PRECEDENCE = (ParameterSource.COMMANDLINE, ParameterSource.ENVIRONMENT, ParameterSource.DEFAULT_MAP)
_CONTAINER_VARIABLE = re.compile(
    r"(.+_)?(SERVICE_(HOST|PORT(_.+)?)|PORT(_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)?)|(.+_)?ENV_.+"
)
"""Matches the variables that Kubernetes and Docker set for a service named raftkv or raftkv-something."""


@dataclass
class SettingsProblems:
    """The problems found while reading a command's settings.

    Attributes:
        collects: Whether to collect problems instead of raising the first.
        arguments: The command's arguments, if it collects problems.
        file: The settings file, if any.
        file_is_read: False if the file is unreadable, in which case no setting is reported as missing.
        values: The file's valid values by key, including those of other commands.
        unusable: The keys whose value in the file is invalid. They are not also reported as missing.
    """

    collects: bool = False
    arguments: tuple[str, ...] = ()
    file: Path | None = None
    file_is_read: bool = True
    problems: list[str] = field(default_factory=list)
    missing: list[str] = field(default_factory=list)
    values: dict[str, object] = field(default_factory=dict)
    unusable: set[str] = field(default_factory=set)

    def report(self, problem: str) -> None:
        """Record `problem`.

        Raises:
            InvalidSettings: Problems are not being collected.
        """
        if not self.collects:
            raise InvalidSettings(problem)
        self.problems.append(problem)

    def raise_problems(self, *, also_missing: bool = True) -> None:
        """Fail if any problem was recorded.

        Raises:
            InvalidSettings: With one line per problem.
        """
        if problems := self.problems + (self.missing if also_missing else []):
            raise InvalidSettings("\n".join(problems))


def found_in(ctx: click.Context) -> SettingsProblems:
    """Return the problems recorded for the command of `ctx`."""
    found = ctx.meta.setdefault(_PROBLEMS_KEY, SettingsProblems())
    if not isinstance(found, SettingsProblems):
        raise TypeError(f"{_PROBLEMS_KEY} is {found!r}")
    return found


class SettingsCommand(click.Command):
    """A command that reports all problems with its settings at once. It must call `raise_problems` before it acts."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the options, collecting problems instead of raising them."""
        ctx.meta[_PROBLEMS_KEY] = SettingsProblems(collects=True, arguments=tuple(args))
        return super().parse_args(ctx, args)


class Setting(click.Option):
    """An option that also has an environment variable and a key in the settings file.

    Args:
        table: The TOML table that holds the key; empty for the top level.
        required_label: What the help says of a required setting; empty if this command runs without it.
    """

    def __init__(
        self, declarations: list[str], *, table: str = "", required_label: str = "required", **attributes: Any
    ) -> None:
        if not attributes.get("required"):
            attributes.setdefault("default", None)
        super().__init__(declarations, **attributes)
        self.key = f"{table}.{self.name}" if table else str(self.name)
        self.variable = PREFIX + self.key.replace(".", "_").upper()
        self.envvar = self.variable
        self._required_label = required_label

    def get_help_extra(self, ctx: click.Context) -> click.types.OptionHelpExtra:
        """Return the remarks that the help shows in brackets."""
        extra = super().get_help_extra(ctx)
        if extra.pop("required", None) and self._required_label:
            extra["required"] = self._required_label
        return extra

    def handle_parse_result(
        self, ctx: click.Context, opts: Mapping[str, Any], args: list[str]
    ) -> tuple[Any, list[str]]:
        """Resolve the value from its source, and record any problem in `SettingsProblems`."""
        found = found_in(ctx)
        try:
            return super().handle_parse_result(ctx, opts, args)
        except click.MissingParameter:
            if found.file_is_read and self.key not in found.unusable:
                found.missing.append(
                    f"{self.opts[0]} is missing; set it, {self.variable}, or {self.key} in a settings file (--config)"
                )
            if not found.collects:
                found.raise_problems()
        except (click.BadParameter, InvalidSettings) as error:
            found.report(described(error, self, ctx))
        ctx.params.setdefault(str(self.name), None)  # the command is still invoked, and reports the problems
        return None, args

    def as_options(self, value: object) -> list[str]:
        """Return the command-line arguments that set this setting to `value`."""
        if isinstance(value, bool):
            return [self.opts[0] if value else self.secondary_opts[0]]
        return [self.opts[0], as_text(value)]


class ListSetting(Setting):
    """A setting whose value is a comma-separated list. If its option is repeated, the lists add up."""

    def __init__(self, declarations: list[str], **attributes: Any) -> None:
        super().__init__(declarations, multiple=True, **attributes)

    def value_from_envvar(self, ctx: click.Context) -> Any:
        """Return the variable whole; click would split it at spaces."""
        return self.resolve_envvar_value(ctx)

    def type_cast_value(self, ctx: click.Context, value: Any) -> Any:
        """Convert the lists from the command line, or the one value from any other source."""
        if isinstance(value, list | tuple):
            value = _union(value) if value else None
        return self.type(value, self, ctx)


def _union(lists: Iterable[str]) -> str:
    """Join comma-separated `lists`, without the parts that an earlier list has."""
    parts: list[str] = []
    for text in lists:
        earlier = set(parts)
        parts += [part for part in map(str.strip, text.split(",")) if part not in earlier]
    return ",".join(parts)


def described(error: click.BadParameter | InvalidSettings, setting: click.Parameter, ctx: click.Context) -> str:
    """Return the message for an invalid value of `setting`, naming the source of the value."""
    if isinstance(error, InvalidSettings):  # its message already names the source
        return str(error)
    return f"{source_name(ctx, setting)}: {error.message.rstrip('.')}"


def as_text(value: object) -> str:
    """Format `value` as it is written on a command line."""
    if isinstance(value, Mapping):
        return ",".join(f"{name}={address}" for name, address in value.items())
    return str(value).lower() if isinstance(value, bool) else str(value)


def source_name(ctx: click.Context | None, setting: click.Parameter | None) -> str:
    """Return the name for `setting` in an error message: the option, variable or file key that supplied its value."""
    if ctx is None or setting is None or setting.name is None:
        return "the value"
    if isinstance(setting, Setting):
        source = ctx.get_parameter_source(setting.name)
        if source is ParameterSource.ENVIRONMENT:
            return setting.variable
        if source is ParameterSource.DEFAULT_MAP:
            return f"{setting.key} in {found_in(ctx).file}"
    from raftkv.server.config.settings import flag  # slow to import

    return flag(setting.name)


def rank(name: str) -> int:
    """Return the precedence of the source of the current command's parameter `name`. The lowest wins."""
    source = click.get_current_context().get_parameter_source(name)
    return _PRECEDENCE.index(source) if source in _PRECEDENCE else len(_PRECEDENCE)


def warn_of_ignored(*names: str) -> None:
    """Warn of each node setting in `names` that is set, although this command's option of that name does not read it."""
    from raftkv.server.config.settings import flag  # slow to import

    ctx = click.get_current_context()
    found = found_in(ctx)
    for name in names:
        variable = PREFIX + name.upper()
        if os.environ.get(variable):
            where = variable
        elif name in found.values:
            where = f"{name} in {found.file}"
        else:
            continue
        if ctx.get_parameter_source(name) is ParameterSource.DEFAULT:
            click.echo(f"warning: {where} is for `raftkv node`; this command needs {flag(name)} instead", err=True)


def origin(ctx: click.Context, setting: Setting, value: object) -> str:
    """Describe the source of the value of `setting`, for `raftkv config show`."""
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
    """Return the settings of `command` and its subcommands, by key."""
    found = {option.key: option for option in command.params if isinstance(option, Setting)}
    for one in command.commands.values() if isinstance(command, click.Group) else ():
        found.update(settings_of(one))
    return found


def _variables_of(command: click.Command) -> Iterator[str]:
    """Yield the environment variables of all options of `command` and its subcommands."""
    yield from (option.envvar for option in command.params if isinstance(option.envvar, str))
    for one in command.commands.values() if isinstance(command, click.Group) else ():
        yield from _variables_of(one)


def unknown_variables(ctx: click.Context) -> list[tuple[str, str | None]]:
    """Return the RAFTKV_* variables that are not settings, each with a suggested correction or None."""
    own = set(_variables_of(ctx.command))
    others = sorted(name for name in os.environ if name.startswith(PREFIX) and name not in own)
    unsure = [name for name in others if not _CONTAINER_VARIABLE.fullmatch(name.removeprefix(PREFIX))]
    if not unsure:
        return []
    from raftkv.server.config.settings_file import nearest  # slow to import

    known = set(_variables_of(ctx.find_root().command))  # imports every command
    # the shared prefix would make all names look similar
    lower = {name.removeprefix(PREFIX).lower(): name for name in known}
    unknown = []
    for name in unsure:
        if name not in known:
            suggestion = nearest(name.removeprefix(PREFIX), lower)
            unknown.append((name, None if suggestion is None else lower[suggestion]))
    return unknown
