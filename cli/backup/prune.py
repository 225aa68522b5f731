"""`raftkv backup prune`."""

from pathlib import Path

import click

from raftkv.backup.history.moments import localized
from raftkv_cli.backup import details
from raftkv_cli.backup.options import confirm, key_option, read_passphrase
from raftkv_cli.config.backup_location import open_location
from raftkv_cli.config.file import config_option
from raftkv_cli.output import print_line
from raftkv_cli.reporter import TerminalReporter


@click.command(epilog=details.PRUNE)
@click.argument("source", metavar="SRC")
@click.option("--log", metavar="NAME", help="Delete only this log, such as one side of a fork.")
@key_option()
@click.option("--yes", "-y", is_flag=True, help="Do not ask.")
@config_option
def prune(source: str, log: str | None, backup_key_file: Path | None, yes: bool) -> None:
    """Delete the backups from before a recovery or a restore.

    SRC is the location in backup_to. The command lists what it will delete and asks first. It deletes nothing unless
    the state that remains can be restored. The cluster may keep running.
    """
    # Imported here so that the other commands start without loading RocksDB.
    from raftkv.admin.backup.pruning import Pruning

    reporter = TerminalReporter()
    plan = Pruning(open_location(source, "SRC", reporter.warn), read_passphrase(backup_key_file), log)
    if not plan.doomed:
        print_line(f"{plan.catalog.location} holds no superseded backups.")
        return
    for heading, logs in ("This deletes for good:", plan.doomed), ("This remains:", plan.kept):
        print_line(heading)
        for one in logs:
            print_line(f"  {one.name} ({localized(plan.catalog.described(one))})")
    if not yes:
        confirm("Delete?")
    with reporter.progress("verifying") as progress:
        plan.commit(reporter.warn, progress)
    print_line(f"pruned {plan.catalog.location}")
