"""`raftkv export` and `raftkv import FILE`."""

import os
import sys
import tempfile
from contextlib import ExitStack
from functools import partial
from typing import NoReturn

import click

from raftkv.admin.cluster import Admin
from raftkv.admin.reporter import Reporter
from raftkv.admin.shards.groups import at_group, group_named, require_groups
from raftkv.admin.transfer.checked_file import CheckedFile
from raftkv.admin.transfer.destination import Destination
from raftkv.admin.transfer.export import take_snapshots
from raftkv.admin.transfer.file_import import load_file
from raftkv.admin.transfer.formats import FORMATS, read_items
from raftkv.admin.transfer.rdb_file import is_rdb_file
from raftkv.admin.transfer.records import BadFile
from raftkv.admin.transfer.snapshot import Snapshot
from raftkv.client.url import LONGEST_TIMEOUT_S
from raftkv.errors import ReplyError
from raftkv.support.slots import HOME_SLOT, SLOTS
from raftkv_cli.config.server_option import open_client, read_only_option, server_option
from raftkv_cli.config.value_types import Seconds
from raftkv_cli.data import details
from raftkv_cli.data.export_steps import db_option, export_options, export_to
from raftkv_cli.data.input_file import STANDARD_STREAM, open_input
from raftkv_cli.data.summary import print_summary
from raftkv_cli.output import json_option, print_line
from raftkv_cli.progress import progress_bar

_timeout_option = partial(
    click.option, "--timeout", type=Seconds(0, LONGEST_TIMEOUT_S, min_open=True), show_default=True, metavar="SECONDS"
)


@click.command(epilog=details.EXPORT)
@export_options
@click.option("--allow-stale", is_flag=True, help="Export even without a quorum. Acknowledged writes may be missing.")
@click.option("--without", multiple=True, metavar="GROUP", help="Leave out a group that is lost. Repeatable.")
@read_only_option
@_timeout_option(default=15.0, help="How long to wait for a leader, or for a silent node.")
@server_option
def export(
    file: str,
    form: str,
    replace: bool,
    db: int | None,
    without_tasks: bool,
    allow_stale: bool,
    without: tuple[str, ...],
    timeout: float,
    admin: Admin,
) -> None:
    """Write all keys to FILE or standard output.

    The export shows one point in time, with every write acknowledged before the command started. `raftkv import`
    reads its JSON Lines. It has no users, tasks, locks or leased registry keys; `raftkv backup` copies a whole cluster.
    The exit code is 1 if it leaves out unfinished tasks or schedules. The export of a sharded cluster has all groups, each
    at its own point in time.

    `raftkv export --format resp | redis-cli --pipe` loads the keys into Redis, and replaces those of the same names.
    """
    only_db = db if db is not None else admin.settings.db or None
    slots = range(HOME_SLOT, HOME_SLOT + 1) if only_db else range(SLOTS)
    if without:
        admin, without = _leave_out(admin, without, slots)

    def take(spools: ExitStack) -> list[Snapshot]:
        return take_snapshots(spools, admin, slots, without, timeout_s=timeout, allow_stale=allow_stale)

    export_to(file, form, replace, only_db, without_tasks, take)


def _leave_out(admin: Admin, names: tuple[str, ...], slots: range) -> tuple[Admin, tuple[str, ...]]:
    """Say what an export without the groups `names` lacks. Return the nodes to begin with, and the exact names."""
    groups = require_groups(admin)
    omitted = {group.name: group for group in (group_named(groups, name) for name in names)}
    if not (others := [group for group in groups if group.name not in omitted and group.owns_any(slots)]):
        raise click.UsageError("--without leaves nothing to export")
    for group in omitted.values():
        print_line(f"warning: the export lacks {group.title}", err=True)
    return at_group(admin, others[0]), tuple(omitted)


@click.command(name="file", epilog=details.IMPORT_FILE)
@click.argument("file", type=click.Path(allow_dash=True))
@click.option("--replace", is_flag=True, help="Overwrite keys that exist in the cluster, instead of reporting them.")
@db_option(help="Import a file with one database into this one.  [default: the file's, or 0]")
@click.option("--registry", is_flag=True, help="Import the keys into the registry.")
@click.option(
    "--format",
    "form",
    type=click.Choice(FORMATS, case_sensitive=False),
    help="The format of FILE.  [default: recognized from its content]",
)
@_timeout_option(default=60.0, help="How long the cluster may take for one batch.")
@server_option
@json_option
def file_command(
    file: str,
    replace: bool,
    db: int | None,
    registry: bool,
    form: str | None,
    timeout: float,
    admin: Admin,
    as_json: bool,
) -> None:
    """Import the keys in FILE; the word `file` is optional.

    FILE is the output of `raftkv export`, `consul kv export` or `etcdctl get -w json`, a JSON object of keys and
    values, or an RDB file. It may be compressed with gzip, bzip2 or xz. - is standard input. The whole file is checked
    first, and an invalid one changes nothing.

    Keys that exist are kept unless --replace is given. Those that differ from FILE are listed on standard error, and
    the exit code is then 1.
    """
    if registry and db is not None:
        raise click.UsageError("the registry belongs to no database, so --registry takes no --db")
    import_file(file, form, admin, db=db, replace=replace, timeout_s=timeout, as_json=as_json, to_registry=registry)


def import_file(
    name: str,
    form: str | None,
    admin: Admin,
    *,
    db: int | None,
    replace: bool,
    timeout_s: float,
    as_json: bool,
    to_registry: bool = False,
) -> NoReturn:
    """Check and import the file `name`, print the summary, and exit."""
    with tempfile.TemporaryFile() as spool:
        target = db if db is not None else admin.settings.db or None
        checked = CheckedFile(spool, target, to_registry=to_registry, reporter=admin.reporter)
        is_rdb = _check_file(name, form, checked, admin.reporter)
        with open_client(admin, None) as client:  # fails early, with the usual hints
            [pong] = Destination(client).pipeline([("PING",)])
            if isinstance(pong, ReplyError) and pong.code == "NOAUTH":
                raise pong
        summary = load_file(admin, checked, timeout_s, is_rdb=is_rdb, replace=replace)
    print_summary(summary, as_json, vanished="had expired")
    sys.exit(1 if summary.problems else 0)


def _check_file(name: str, form: str | None, checked: CheckedFile, reporter: Reporter) -> bool:
    """Fill `checked` from the file `name`, and return whether that is an RDB file."""
    try:
        with open_input(name, reporter) as file, progress_bar("checking") as progress:
            size = file.seek(0, os.SEEK_END)
            checked.fill(read_items(file, form, reporter), lambda: progress(file.tell(), size))
            progress(size, size)
            return is_rdb_file(file)
    except BadFile as error:
        shown = "standard input" if name == STANDARD_STREAM else name
        raise click.ClickException(f"nothing was imported from {shown}: {error}") from error
