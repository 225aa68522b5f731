"""`raftkv config get`, `set` and `unset`: the settings that a running cluster stores."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Final

import click
from msgspec import Struct

from raftkv.codec.operator_requests import SettingsReport
from raftkv.errors import InvalidSettings
from raftkv.kv.cluster_settings import NUMBERS
from raftkv.server.config.settings import Tuning, user_fields
from raftkv.support.text.files import expand_path
from raftkv_cli.backup.options import read_passphrase
from raftkv_cli.config.file import config_option
from raftkv_cli.config.node_options import node_options, type_of
from raftkv_cli.config.peer_options import PEER_SETTINGS, peer_ports
from raftkv_cli.config.value_types import Seconds
from raftkv_cli.output import json_option, print_json, print_line, print_table
from raftkv_cli.reporter import TerminalReporter

if TYPE_CHECKING:
    from raftkv.admin.cluster_settings import GroupSettings, SettingsEditor

NAMES: Final = ("backup_to", "backup_key_file", *NUMBERS)
STORED: Final = "config set"

_name_type = click.Choice(NAMES)
_peer_options = node_options(per_node=True, only=PEER_SETTINGS)
_timeout_option = click.option(
    "--timeout",
    type=Seconds(0, 86_400, min_open=True),
    default=30,
    show_default=True,
    metavar="SECONDS",
    help="How long to wait for a leader.",
)
_abandon_option = click.option(
    "--abandon-old",
    is_flag=True,
    help="For backup_to, finish the move even if the old location cannot be marked. Never restore from it afterwards.",
)


class ClusterSettingRow(Struct, frozen=True):
    """A setting in one group: its value in force, where that comes from, and the nodes whose own value differs."""

    group: str
    setting: str
    value: str | int | None
    source: str
    differing: list[str]


def _editor(timeout_s: float, access: dict[str, Any]) -> SettingsEditor:
    # Imported here so that the other commands start without loading the server.
    from raftkv.admin.cluster_settings import SettingsEditor

    return SettingsEditor(peer_ports(**access), TerminalReporter(), timeout_s)


@click.command("get")
@click.argument("name", metavar="[NAME]", type=_name_type, required=False)
@config_option
@_peer_options
@_timeout_option
@json_option
def get_command(name: str | None, timeout: float, as_json: bool, **access: Any) -> None:
    """Show the settings that a running cluster shares.

    It shows each value that is in force on the leader, whether it comes from `raftkv config set` or from the leader's
    own settings, and the nodes whose own settings differ.
    """
    groups = asyncio.run(_editor(timeout, access).read())
    rows = [row for group in groups for row in _rows(group) if name in (None, row.setting)]
    if as_json:
        print_json(rows)
        return
    first = 0 if len(groups) > 1 else 1
    cells = [(row.group, row.setting, row.value, row.source, ", ".join(row.differing) or None) for row in rows]
    print_table(ClusterSettingRow.__struct_fields__[first:], [row[first:] for row in cells])


def _own_value(report: SettingsReport, name: str) -> str | int | bytes | None:
    if name in NUMBERS:
        return report.own_numbers.get(name)
    return (report.own_backup_to if name == "backup_to" else report.own_key) or None


def _rows(group: GroupSettings) -> Iterator[ClusterSettingRow]:
    stored = group.report.stored
    values: dict[str, str | int | bytes | None] = {**stored.numbers}
    if stored.backup_to:
        values["backup_to"] = stored.backup_to
    if stored.key_fingerprint:  # a node that lacks this passphrase does not stay the leader
        values["backup_key_file"] = group.report.own_key
    for name in NAMES:
        value = values.get(name, _own_value(group.report, name))
        differing = [node for node, report in group.reports.items() if _own_value(report, name) != value]
        source = STORED if name in values else f"the settings of {group.leader}"
        shown = "a passphrase" if isinstance(value, bytes) else value
        yield ClusterSettingRow(group.report.group, name, shown, source, differing)


_MOVING_THE_BACKUP: Final = """\
A change of backup_to moves the backup. The command needs the cluster secret, and refuses a location with another
cluster's backups. It records the move in the cluster's log, and then only watches. The leader, or its successor, makes
a verified backup in the new location, marks the old location, and records the end of the move. No write counts as
backed up until then, so a location that a restore accepts has every write that was reported as backed up.

If the backup to the new location fails for 10 seconds, the command puts the setting back, and exits with 1. If the
command was interrupted and the new location fails, `raftkv health` fails until you repair that location or choose
another. If another command moves the backup meanwhile, the later move wins and marks both earlier locations, and this
command exits with 3. It also exits with 3 if the old location cannot be marked. The leader then keeps trying, and
`raftkv backup wait` and `raftkv health` fail. Repair the old location, or repeat the command with --abandon-old.

A stored location grants no access. A path, or a URL other than s3:// and sftp://, must be each node's own backup_to or
lie below it. The login is not stored: a node uses the login of its own backup_to, if the server is the same.

The old location gets the file `moved`, unless a cluster of the same name also writes there. That file stops the
cluster's uploads. Nothing there is deleted, and moving back needs no right to delete. To go back to a time before the
move, restore from the old location with --at and --log. That restore exits with 3, because the restored cluster cannot
upload there. Then run this command again.

Editing the nodes' own backup_to is not a move. It begins a second backup and leaves the first as it is, because a copy
of the cluster must be able to do that without stopping the original's uploads. A restore then reads the location that
you or the nodes' settings name.
"""


@click.command("set", epilog=_MOVING_THE_BACKUP)
@click.argument("name", metavar="NAME", type=_name_type)
@click.argument("value")
@config_option
@_peer_options
@_timeout_option
@_abandon_option
def set_command(name: str, value: str, timeout: float, abandon_old: bool, **access: Any) -> None:
    """Change a setting of a running cluster.

    The cluster stores the value, which overrides the nodes' own settings until `raftkv config unset`. No node restarts.
    NAME is backup_to, backup_key_file, backup_log_ms, backup_every_ms, backup_keep, quota_bytes, history_ms,
    remove_member_after_ms, min_voters or leader_moves_after_ms.

    For backup_to, the command returns once the new location has a verified backup, and the old one is marked as moved.
    The cluster finishes that even if the command is interrupted. For backup_key_file, the cluster stores only a
    fingerprint: a node without that passphrase makes no backups.

    \b
    Examples:
      raftkv config set backup_keep 48 --config prod/operator.toml
      raftkv config set backup_to s3://backups/new --config prod/operator.toml
    """
    _check_abandon(name, abandon_old)
    editor = _editor(timeout, access)
    if name == "backup_to":
        location = _location(value)
        asyncio.run(editor.set_location(location, abandons_old=abandon_old))
        print_line(f"backup_to is {location}, which has a verified backup")
    elif name == "backup_key_file":
        from raftkv.backup.full.encryption import fingerprint

        asyncio.run(editor.set_fingerprint(fingerprint(read_passphrase(expand_path(value), name) or b"")))
        print_line(f"backups need the passphrase in {value}")
    else:
        [field] = (one for one in user_fields(Tuning) if one.name == name)
        number = click.types.convert_type(type_of(field)).convert(value, None, None)
        asyncio.run(editor.set_number(name, number))
        print_line(f"{name} is {number}")


def _check_abandon(name: str, abandon_old: bool) -> None:
    if abandon_old and name != "backup_to":
        raise InvalidSettings("--abandon-old applies only to backup_to")


def _location(value: str) -> str:
    from raftkv.backup.stores.stored_location import stored_form

    if "://" not in value and not value.startswith("/"):
        raise InvalidSettings("backup_to must be a URL, or an absolute path on the nodes")
    if not value.isprintable():
        raise InvalidSettings("backup_to holds a character that is not printable")
    location = stored_form(value)
    if "://" in location and location != value.rstrip("/"):
        TerminalReporter().warn("the URL's login and query are not stored; each node uses those of its own backup_to")
    return location


@click.command("unset")
@click.argument("name", metavar="NAME", type=_name_type)
@config_option
@_peer_options
@_timeout_option
@_abandon_option
def unset_command(name: str, timeout: float, abandon_old: bool, **access: Any) -> None:
    """Go back to the nodes' own value of a setting.

    This undoes `raftkv config set`. For backup_to, the backup moves back as that command describes.
    """
    _check_abandon(name, abandon_old)
    editor = _editor(timeout, access)
    if name == "backup_to":
        asyncio.run(editor.set_location("", abandons_old=abandon_old))
    elif name == "backup_key_file":
        asyncio.run(editor.set_fingerprint(b""))
    else:
        asyncio.run(editor.set_number(name, None))
    print_line(f"{name} comes from the nodes' own settings")
