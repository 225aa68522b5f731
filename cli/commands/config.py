"""`raftkv config`: validate a node's settings and show where each one comes from, without changing anything.

Ports are not checked: the only test is to bind them, and a node that is about to be restarted still holds them.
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
    """One setting: its key in a settings file, its value (None if unset), and the source of the value."""

    setting: str
    value: str | int | bool | dict[str, str] | None
    source: str


@click.group()
def config() -> None:
    """Check or show a node's settings without running it.

    Both commands take the options of `raftkv node`, and read the same environment variables and settings file.
    """


@config.command(cls=SettingsCommand)
@config_option
@node_options(per_node=True)
@click.pass_context
def check(ctx: click.Context, /, **given: object) -> None:
    """Check that a node could start with these settings.

    Validates the whole settings file, each value and their combination, and checks that the secret is readable and the
    data directory usable. Changes nothing, and does not check whether the ports are free. Exits with 1 if there is a
    problem.
    """
    for variable, suggestion in unknown_variables(ctx):
        click.echo(
            f"warning: the environment variable {variable} is not a setting"
            + (f"; did you mean {suggestion}?" if suggestion else "")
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
    """Return `text` with any undecodable bytes, which a path may contain, replaced."""
    return text.encode("utf-8", "replace").decode()


def _check_data_dir(settings: NodeSettings, data_dir: Path) -> None:
    """Check that a node could start in `data_dir`.

    Raises:
        InvalidSettings: The directory cannot be created, holds another program's files, or is empty while neither
            --cluster nor --join is set.
    """
    try:
        there = next(path for path in [data_dir, *data_dir.absolute().parents] if path.exists())
        names = [path.name for path in data_dir.iterdir()] if data_dir.is_dir() else []
    except OSError as error:
        raise InvalidSettings(f"the data directory {data_dir} cannot be used: {error.strerror}") from error
    if not there.is_dir():
        raise InvalidSettings(f"the data directory {data_dir} cannot be created: {there} is not a directory")
    check_data_directory(data_dir, names)
    if not names and settings.cluster is None and settings.join is None:
        raise InvalidSettings(
            f"the data directory {data_dir} is empty: give the initial members with {flag('cluster')}, or a member of "
            f"an existing cluster with {flag('join')}"
        )


def _summary(settings: NodeSettings) -> str:
    """Return a one-line description of a node with `settings`."""
    others = "" if settings.cluster is None else f", one of {len(settings.cluster)} initial members"
    if settings.join is not None:
        return (
            f"no problem found: {settings.name} joins the cluster of {settings.join}, clients at "
            f"{settings.client_address}"
        )
    return (
        f"no problem found: {settings.name} of the cluster {settings.cluster_name}{others}, clients at "
        f"{settings.client_address}"
    )


@config.command(cls=SettingsCommand)
@config_option
@node_options(per_node=True)
@json_option
@click.pass_context
def show(ctx: click.Context, /, as_json: bool, **given: object) -> None:
    """Show each node setting with its value and source.

    A missing setting is shown as "not set". The combination of settings is not validated; use `raftkv config check` for
    that. For a secret, only the path of its file is shown.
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
