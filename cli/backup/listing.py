"""`raftkv backup list`."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import click

from raftkv.backup.history.moments import localized, shown
from raftkv.backup.stores.location import Location
from raftkv_cli.backup import details
from raftkv_cli.backup.options import key_option, read_passphrase
from raftkv_cli.config.backup_location import open_location
from raftkv_cli.config.file import config_option
from raftkv_cli.output import json_option, print_json, print_line, print_table
from raftkv_cli.reporter import TerminalReporter

if TYPE_CHECKING:
    from raftkv.admin.backup.listing import FullBackup, ListedLog, Listing
    from raftkv.admin.backup.periods import Period


@click.command(name="list", epilog=details.LIST)
@click.argument("source", metavar="SRC")
@key_option()
@config_option
@json_option
def list_command(source: str, backup_key_file: Path | None, as_json: bool) -> None:
    """Show which points in time the backups at SRC can restore.

    SRC is the location in backup_to, one backup, or a directory of backups. Each log is listed with its restorable
    periods, gaps and full backups. --at accepts the times and entries, and --log the names.

    This needs no cluster and no passphrase, and changes nothing. It does not check the data; `raftkv backup verify` does.
    """
    # Imported here so that the other commands start without loading RocksDB.
    from raftkv.admin.backup.listing import list_backups
    from raftkv.backup.continuous.catalog import has_logs

    reporter = TerminalReporter()
    location = open_location(source, "SRC", reporter.warn)
    with reporter.progress("listing") as progress:
        listing = list_backups(location, read_passphrase(backup_key_file), progress)
    if as_json:
        print_json(listing)
        return
    for log in listing.logs:
        _print_log(log)
    if listing.other_backups:
        _print_others(listing.other_backups)
    if listing.restore and not has_logs(location):
        _print_scheduled(listing, location)
    else:
        _print_restore(listing)
    for warning in listing.warnings:
        reporter.warn(warning)


def _print_log(log: ListedLog) -> None:
    lines = [] if log.group is None else [("group", log.group)]
    if log.rolled_back_to_ms is not None:
        lines.append(("rollback", f"of {log.parent} to {shown(log.rolled_back_to_ms)}"))
    elif log.parent is not None:
        lines.append(("restored", f"from {log.parent}"))
    lines += [("gap" if one in log.gaps else "restorable", _period(one)) for one in sorted(log.periods + log.gaps)]
    lines += [("full backup", f"{backup.name}: {_size(backup)}") for backup in log.backups]
    if log.segments:
        lines.append(("log segments", f"{log.segments:,}, with {log.segment_bytes:,} bytes"))
    print_line(f"{log.name} ({log.state})")
    for label, text in lines:
        print_line(f"  {label:<12} {text}")
    print_line("")


def _period(period: Period) -> str:
    start, end = period.start, period.end
    times = shown(start.time_ms) if start == end else f"{shown(start.time_ms)} to {shown(end.time_ms)}"
    entries = f"entry {start.index}" if start.index == end.index else f"entries {start.index} to {end.index}"
    return f"{times} ({entries})"


def _size(backup: FullBackup) -> str:
    return f"{backup.rows:,} rows, {backup.bytes:,} bytes{', encrypted' if backup.encrypted else ''}"


def _print_others(backups: list[FullBackup]) -> None:
    rows = [(one.name, one.cluster, one.group, shown(one.time_ms), one.index, _size(one)) for one in backups]
    print_table(
        ("directory", "cluster", "group", "as of", "entry", "size"), rows, optional=("entry", "group", "cluster")
    )
    print_line("A restore takes such a backup only if SRC is its directory.")


def _print_scheduled(listing: Listing, location: Location) -> None:
    print_line("There is no continuous backup, so verify and restore --data-dir need one full backup. The newest:")
    backups = {log.name: log.backups for log in listing.logs}
    for newest in listing.restore:
        names = [backup.name for backup in backups[newest.log] if backup.index == newest.index]
        print_line(f"  {location.child(names[-1]).as_argument()}")


def _print_restore(listing: Listing) -> None:
    for newest in listing.restore:
        print_line(f"A restore takes the state of {shown(newest.time_ms)} (entry {newest.index}) from {newest.log}.")
    if listing.restore_error is not None:
        for line in localized(f"A restore would fail: {listing.restore_error}").split("\n"):
            print_line(line)
