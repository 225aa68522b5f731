"""`raftkv backup export`."""

from contextlib import ExitStack
from pathlib import Path

import click

from raftkv.admin.transfer.snapshot import Snapshot
from raftkv.backup.history.moments import shown
from raftkv.backup.history.protocol import Moment
from raftkv.kv.algorithms.glob import Pattern
from raftkv_cli.backup.options import key_option, read_passphrase, replay_options
from raftkv_cli.config.backup_location import open_location
from raftkv_cli.config.file import config_option
from raftkv_cli.data.export_steps import export_options, export_to
from raftkv_cli.reporter import TerminalReporter
from raftkv_cli.shell.quoting import BYTES


@click.command()
@click.argument("source", metavar="SRC")
@replay_options
@click.option(
    "--match",
    type=BYTES,
    multiple=True,
    metavar="PATTERN",
    help="Export only keys that match this glob pattern, such as 'user:*'. Repeatable.",
)
@export_options
@key_option()
@config_option
def export(
    source: str,
    at: Moment | None,
    log: str | None,
    match: tuple[bytes, ...],
    file: str,
    form: str,
    replace: bool,
    db: int | None,
    without_tasks: bool,
    backup_key_file: Path | None,
) -> None:
    """Write the keys of the backup at SRC to FILE or standard output.

    SRC is one backup, or the location in backup_to. The output is what `raftkv export` would have written at that
    time, so it includes keys that have expired since. This needs no cluster, and changes nothing in SRC. The
    temporary directory needs room for twice the state.

    \b
    Example:
      raftkv backup export s3://backups/app --at 2h --match prices |
        raftkv import - --replace
    """
    # Imported here so that the other commands start without loading RocksDB.
    from raftkv.admin.backup.export import BackupCopy

    reporter, patterns = TerminalReporter(), [Pattern(pattern) for pattern in match]
    location, passphrase = open_location(source, "SRC", reporter.warn), read_passphrase(backup_key_file)

    def take(spools: ExitStack) -> list[Snapshot]:
        copy = BackupCopy(spools, reporter)
        copy.read(location, passphrase, at, log)
        for state in copy.sources:
            group = "" if state.shards is None else f"the group {state.shards.group} of "
            moment = f"{shown(state.created_ms)} (entry {state.index})"
            reporter.notice(f"exporting {group}the cluster {state.cluster_name} as of {moment}")
        return copy.snapshots

    count = export_to(file, form, replace, db, without_tasks, take, patterns)
    if patterns and not count:
        reporter.warn("no key at that point in time matches --match")
