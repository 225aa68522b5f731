"""`raftkv config`: whether a node could run with its settings, and where each of them comes from. Nothing is opened or changed.

Whether a port is free is not looked at: the node that is to be restarted holds it, and to know one has to take it.
"""

from __future__ import annotations

import sys
from pathlib import Path

import click
from msgspec import Struct

from raftkv.errors import InvalidSettings
from raftkv.recovery.startup import check_data_directory
from raftkv.server.settings import NodeSettings, flag
from raftkv_cli.commands.node import node_options, settings_from
from raftkv_cli.config.file import config_option
from raftkv_cli.config.options import Setting, SettingsCommand, as_text, found_in, origin, unknown_variables
from raftkv_cli.output import json_option, print_json, print_table


class SettingRow(Struct, frozen=True):
    """One setting, by its key in a file: its value, None if it has none, and where that came from."""

    setting: str
    value: str | int | bool | dict[str, str] | None
    source: str


@click.group()
def config() -> None:
    """Look at the settings of a node without running it.

    Both commands take the options of `raftkv node`, and read the same environment and file.
    """


@config.command(cls=SettingsCommand)
@config_option
@node_options(per_node=True)
@click.pass_context
def check(ctx: click.Context, /, **given: object) -> None:
    """Say whether a node could run with these settings.

    Checks all of the settings file, what each setting may be and whether they fit each other, that the secret can be read, and that the
    data directory can be one. Touches nothing, so whether the ports are free is not known. The exit code is 1 if there is a problem.
    """
    for variable, meant in unknown_variables(ctx):
        click.echo(
            f"warning: the environment variable {variable} is not a setting" + (f"; is {meant} meant?" if meant else "")
        )
    try:
        settings = settings_from(ctx)
        if settings.data_dir is not None:
            _check_data_dir(settings, settings.data_dir)
    except InvalidSettings as error:
        click.echo(_printable(str(error)))
        sys.exit(1)
    click.echo(_summary(settings))


def _printable(text: str) -> str:
    """`text`, in which a path may have bytes that are no text."""
    return text.encode("utf-8", "replace").decode()


def _check_data_dir(settings: NodeSettings, data_dir: Path) -> None:
    """Refuse a data directory that could not be made because something else is in its way, one of somebody else, and an empty one without
    initial members.

    Raises:
        InvalidSettings: the message says what is in the way, or what is missing.
    """
    try:
        there = next(path for path in [data_dir, *data_dir.absolute().parents] if path.exists())
        names = [path.name for path in data_dir.iterdir()] if data_dir.is_dir() else []
    except OSError as error:
        raise InvalidSettings(f"the data directory {data_dir} cannot be used: {error.strerror}") from error
    if not there.is_dir():
        raise InvalidSettings(f"the data directory {data_dir} cannot be made: {there} is not a directory")
    check_data_directory(data_dir, names)
    if not names and settings.cluster is None and settings.join is None:
        raise InvalidSettings(
            f"the data directory {data_dir} is empty: {flag('cluster')} has to say who the initial members are, or {flag('join')} which "
            "node to ask"
        )


def _summary(settings: NodeSettings) -> str:
    """What a node with `settings` is, in a line."""
    others = "" if settings.cluster is None else f", one of {len(settings.cluster)} initial members"
    if settings.join is not None:
        return f"no problem found: {settings.name} joins the cluster of {settings.join}, clients at {settings.client_address}"
    return f"no problem found: {settings.name} of the cluster {settings.cluster_name}{others}, clients at {settings.client_address}"


@config.command(cls=SettingsCommand)
@config_option
@node_options(per_node=True)
@json_option
@click.pass_context
def show(ctx: click.Context, /, as_json: bool, **given: object) -> None:
    """Show each setting of a node, its value, and where that comes from.

    A setting that is missing is shown as not set; whether settings fit each other is not looked at. Of a secret only its file is shown.
    """
    found_in(ctx).raise_problems(also_missing=False)
    rows = [_row(ctx, one) for one in ctx.command.params if isinstance(one, Setting)]
    if as_json:
        print_json(rows)
    else:
        print_table(SettingRow.__struct_fields__, [(row.setting, _cell(row.value), row.source) for row in rows])


def _cell(value: object) -> str | None:
    return None if value is None else as_text(value)


def _row(ctx: click.Context, setting: Setting) -> SettingRow:
    value = ctx.params.get(str(setting.name))
    plain = {name: str(at) for name, at in value.items()} if isinstance(value, dict) else value
    shown = plain if isinstance(plain, int | dict | None) else _printable(str(plain))
    return SettingRow(setting.key, shown, _printable(origin(ctx, setting, value)))
