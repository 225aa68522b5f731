"""The option --config, whose file is validated completely before any value is used.

One file serves all commands, and each command takes the settings that it has. A key that no command has is rejected. So
is a value of the wrong type or out of range, even if an option or variable overrides it. All problems are reported at
once, except that a TOML syntax error ends the parsing.
"""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from raftkv.errors import InvalidSettings
from raftkv_cli.config.options import PREFIX, Setting, found_in, settings_of
from raftkv_cli.config.value_types import UserPath


class _OneFile(UserPath):
    """A path that is never split at separators when it comes from an environment variable."""

    def split_envvar_value(self, rv: str) -> list[str]:
        return [rv]


def config_option[Function: Callable[..., Any]](function: Function) -> Function:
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
    from raftkv.support.text.toml import read_toml  # these are slow to import
    from raftkv_cli.config.file_check import checked

    found.file = files[0]
    try:
        if len(files) > 1:
            raise InvalidSettings(f"--config is given {len(files)} times; only one settings file is allowed")
        document = read_toml(files[0])
    except InvalidSettings as error:
        found.file_is_read = False
        found.report(str(error))
        return
    values = found.values = checked(document, files[0], settings_of(ctx.find_root().command), ctx)
    own = [one for one in ctx.command.params if isinstance(one, Setting)]
    ctx.default_map = {str(one.name): values[one.key] for one in own if one.key in values}
