"""`raftkv config`: validate a node's settings and show where each one comes from, without changing anything."""

import errno
import sys
import time

import click
from msgspec import Struct

from raftkv.admin.diagnosis.checks import expiry_findings
from raftkv.backup.stores.location import check_location, redacted
from raftkv.errors import InvalidSettings
from raftkv.server.config.settings import NodeSettings
from raftkv.support.text.files import expand_path, tilde_warning
from raftkv.support.text.terminal import printable
from raftkv_cli.commands.cluster_config import get_command, set_command, unset_command
from raftkv_cli.commands.node import apply_cluster_state_default, apply_default_name, settings_from
from raftkv_cli.config.file import config_option
from raftkv_cli.config.node_options import node_options
from raftkv_cli.config.node_password import ignored_password
from raftkv_cli.config.options import Setting, SettingsCommand, as_text, found_in, origin, unknown_variables
from raftkv_cli.config.value_types import PathOrUrlType
from raftkv_cli.output import json_option, print_json, print_line, print_table


class SettingRow(Struct, frozen=True):
    """One setting: its key in a settings file, its value (None if unset), and the source of the value."""

    setting: str
    value: str | int | bool | dict[str, str] | None
    source: str


@click.group()
def config() -> None:
    """Check a node's settings, or change those of a cluster.

    `check` and `show` take the options of `raftkv node`, and read the same environment variables and settings file.
    `get`, `set` and `unset` reach a running cluster on its peer ports, with the operator.toml of `raftkv init`.
    """


config.add_command(get_command)
config.add_command(set_command)
config.add_command(unset_command)


@config.command(cls=SettingsCommand)
@config_option
@node_options(per_node=True)
@click.pass_context
def check(ctx: click.Context, /, **given: object) -> None:
    """Check that a node could start with these settings.

    Validates the whole settings file, each value and their combination, the files that they name, the data directory
    with its owner and its files, and the addresses. Changes nothing. Exits with 1 if there is a problem.

    A port that is in use is only a warning, because the node itself may be running. So is an address of another
    machine in a settings file, unless the node has run here, and an edit that a value of `raftkv config set` overrides.
    """
    for variable, suggestion in unknown_variables(ctx):
        print_line(
            f"warning: the environment variable {variable} is not a setting"
            + (f"; did you mean {suggestion}?" if suggestion else "")
        )
    try:
        settings = settings_from(ctx)
        warnings = _check_machine(settings, may_be_elsewhere=found_in(ctx).file is not None)
    except InvalidSettings as error:
        click.echo(printable(error, keep="\n"))
        sys.exit(1)
    for warning in filter(None, [ignored_password(ctx), *warnings]):
        print_line(f"warning: {warning}")
    _print_overrides(settings)
    print_line(_summary(settings))


def _print_overrides(settings: NodeSettings) -> None:
    from raftkv.server.config.overrides import noted_overrides
    from raftkv.server.startup.preflight import is_member
    from raftkv.storage.disk import OsDisk

    if settings.data_dir is not None and is_member(settings.name, settings.data_dir):
        for one in noted_overrides(settings, OsDisk(settings.data_dir)):
            print_line(f"warning: {one}; {one.advice}" if one.is_edited else f"note: {one}")


def _check_machine(settings: NodeSettings, *, may_be_elsewhere: bool) -> list[str]:
    """Check the directories, the addresses and the certificate against this machine and its clock, and return warnings.

    Args:
        settings: The node's settings.
        may_be_elsewhere: Whether they come from a file, which may be meant for another machine.

    Raises:
        InvalidSettings: A node would not start.
    """
    # Imported here so that the other commands start without loading the server.
    from raftkv.server.startup.creation import check_not_outgrown
    from raftkv.server.startup.needed_files import check_files
    from raftkv.server.startup.preflight import check_directory, is_member, listener_problems, why_unwritable
    from raftkv.storage.disk import OsDisk

    problems: list[str] = []
    warnings: list[str] = []
    if settings.data_dir is not None:
        warnings += filter(None, [tilde_warning(settings.data_dir)])
        try:
            check_directory(settings, settings.data_dir)
            warnings += check_files(settings.name, settings.data_dir)
            if is_member(settings.name, settings.data_dir):
                check_not_outgrown(settings, OsDisk(settings.data_dir))
        except InvalidSettings as error:
            problems.append(str(error))
    if settings.backup_to is not None and "://" not in settings.backup_to:
        problem = why_unwritable(expand_path(settings.backup_to))
        warnings += [f"scheduled backups will fail: {problem}"] if problem else []
    elif settings.backup_to is not None:
        try:  # a node only looks for the package, which may itself lack one
            check_location(settings.backup_to, what="the backup destination", load=True)
        except InvalidSettings as error:
            problems.append(str(error))
    if (tls := settings.tls) is not None:
        expiring = expiry_findings(settings.name, tls.expires_at, tls.ca_expires_at, time.time())
        warnings += [f"{finding.problem}; {finding.next_step}" for finding in expiring]
        warnings += [f"the certificate is not valid for {host}" for host in tls.contexts.uncovered_hosts]
    has_run_here = is_member(settings.name, settings.data_dir)
    is_in_use = False
    for number, problem in listener_problems(settings):
        if number == errno.EADDRINUSE:
            warnings.append(f"{problem}; the node will not start unless it is the process that listens there")
            is_in_use = True
        elif number != errno.EINVAL and may_be_elsewhere and not has_run_here:
            warnings.append(f"{problem}; the node will not start here")
        else:
            problems.append(problem)
    if is_in_use and not has_run_here and settings.data_dir is not None:
        warnings.append(
            f"{settings.data_dir} holds no data; if the node is running, run `raftkv doctor` before it stops"
        )
    if problems:
        raise InvalidSettings("\n".join(problems))
    return warnings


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
@node_options(per_node=True, required_label="")
@json_option
@click.pass_context
def show(ctx: click.Context, /, as_json: bool, **given: object) -> None:
    """Show each node setting with its value and source.

    A missing setting is shown as "not set". The combination of settings is not validated; use `raftkv config check` for
    that. For a secret, only the path of its file is shown.
    """
    found_in(ctx).raise_problems(also_missing=False)
    apply_default_name(ctx)
    apply_cluster_state_default(ctx)
    rows = [_row(ctx, one) for one in ctx.command.params if isinstance(one, Setting)]
    if as_json:
        print_json(rows)
    else:
        print_table(SettingRow.__struct_fields__, [(row.setting, _cell(row.value), row.source) for row in rows])


def _decodable(text: str) -> str:
    """Return `text` with any undecodable bytes, which a path may contain, replaced."""
    return text.encode("utf-8", "replace").decode()


def _cell(value: object) -> str | None:
    return None if value is None else as_text(value)


def _row(ctx: click.Context, setting: Setting) -> SettingRow:
    value = ctx.params.get(str(setting.name))
    if isinstance(setting.type, PathOrUrlType) and value is not None:
        value = redacted(value)
    plain = {name: str(at) for name, at in value.items()} if isinstance(value, dict) else value
    shown = plain if isinstance(plain, int | dict | None) else _decodable(str(plain))
    return SettingRow(setting.key, shown, _decodable(origin(ctx, setting, value)))
