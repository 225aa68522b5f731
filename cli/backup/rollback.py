"""`raftkv backup rollback`."""

from __future__ import annotations

import os
import time
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING

import click

from raftkv.backup.full.archive import list_source
from raftkv.backup.history.moments import localized, shown
from raftkv.backup.history.protocol import Moment
from raftkv.backup.stores.location import LocalDirectory, Location
from raftkv.errors import BackupError, Uncertain
from raftkv_cli.backup import details
from raftkv_cli.backup.options import confirm, key_option, read_passphrase, replay_options
from raftkv_cli.config.backup_location import open_location
from raftkv_cli.config.file import config_option
from raftkv_cli.config.value_types import UserPath
from raftkv_cli.hints import shell_word
from raftkv_cli.output import print_line
from raftkv_cli.reporter import TerminalReporter

if TYPE_CHECKING:
    from raftkv.admin.backup.rollback import Rollback


@click.command(epilog=details.ROLLBACK)
@click.argument("source", metavar="SRC")
@replay_options
@key_option()
@click.option(
    "--new-key-file",
    type=UserPath(dir_okay=False),
    help="Encrypt the state with the passphrase in this file.  [default: that of --key-file]",
)
@click.option("--yes", "-y", is_flag=True, help="Do not ask.")
@config_option
def rollback(
    source: str, at: Moment | None, log: str | None, backup_key_file: Path | None, new_key_file: Path | None, yes: bool
) -> None:
    """Make an earlier state of the backup at SRC its newest.

    SRC is the location in backup_to. The next restore takes the state that --at and --log select, so --log also
    settles a fork. First stop every program that writes to SRC: one that writes on forks the backup.

    A rollback adds one full backup, and deletes nothing. Another rollback undoes it. If it is killed, it has either
    happened or not; `raftkv backup list` shows which.
    """
    # Imported here so that the other commands start without loading RocksDB.
    from raftkv.admin.backup.export import is_destination
    from raftkv.admin.backup.rollback import Rollback
    from raftkv.backup.continuous.rereading import choosing_again
    from raftkv.backup.full.unpack import SMALL_STORE, temporary_store
    from raftkv.backup.restore.source import fixed_moment

    reporter = TerminalReporter()
    location, passphrase = open_location(source, "SRC", reporter.warn), read_passphrase(backup_key_file)
    new_passphrase = read_passphrase(new_key_file, "--new-key-file") or passphrase
    if not is_destination(list_source(location)):
        raise BackupError(
            f"{location} holds no scheduled or continuous backups; give the location in backup_to. "
            "To go back to a single backup, use `raftkv backup restore`"
        )
    _check_owner(location)
    moment = fixed_moment(at)
    with ExitStack() as stores:

        def load() -> Rollback:
            stores.close()
            store = stores.enter_context(temporary_store(SMALL_STORE))
            with reporter.progress("reading") as progress:
                return Rollback(location, passphrase, store, moment, log, reporter.warn, progress)

        plan = choosing_again(load)
        _print_plan(plan, new_key_file or backup_key_file)
        if not yes:
            confirm("Roll back?")
        with reporter.progress("uploading") as progress:
            plan.commit(new_passphrase, time.time_ns() // 1_000, progress)
    print_line(f"rolled back {location}")
    _print_next_steps(plan, location, backup_key_file)
    _check_settled(location, passphrase)


def _check_owner(location: Location) -> None:
    """Refuse to add files that the program could not read. A backup is private to the user who writes it."""
    from raftkv.backup.continuous.catalog import short_id

    if isinstance(location, LocalDirectory) and os.name == "posix" and os.geteuid() == 0:
        owners = {path.stat().st_uid for path in Path(str(location)).iterdir() if short_id(path.name)}
        if owners and 0 not in owners:
            raise BackupError(
                f"the backups in {location} belong to the user {min(owners)}, who could not read one that root adds; "
                f"run this command as that user, for example with sudo -u '#{min(owners)}'"
            )


def _print_plan(plan: Rollback, key_file: Path | None) -> None:
    replay, superseded = plan.replay, plan.superseded()
    moment = f"{shown(replay.source.created_ms)} (entry {replay.plan.place})"
    print_line(f"The state of {moment} in {replay.log.name} becomes the newest.")
    if key_file is None:
        print_line("It will not be encrypted.")
    else:
        print_line(f"It will be encrypted, and the program needs the passphrase in {key_file}.")
    print_line("This sets aside:" if superseded else "No write is set aside.")
    for log in superseded:
        part = "the later writes in " if log is replay.log else ""
        print_line(f"  {part}{log.name} ({localized(replay.catalog.described(log))})")
    print_line("Nothing is deleted now, but the program goes on deleting old backups, as backup_keep says.")
    if plan.fences:
        print_line("A running instance will be fenced. Keep the program from starting again until this has ended.")
    else:
        print_line("Stop the program first. If it writes on, the backup forks.")


def _print_next_steps(plan: Rollback, location: Location, key_file: Path | None) -> None:
    print_line("Start the program with an empty data directory and restore_if_empty, or run `raftkv backup restore`.")
    if not plan.fences:
        print_line("A node that keeps its old data directory would fork the backup.")
    print_line("To undo the rollback, run:" if len(plan.ends) == 1 else "To choose again, run one of:")
    key = "" if key_file is None else f" --key-file {shell_word(key_file)}"
    for end in plan.ends:
        print_line(f"  raftkv backup rollback {location.as_argument()} --log {end.name}{key}")


def _check_settled(location: Location, passphrase: bytes | None) -> None:
    from raftkv.backup.continuous.catalog import Catalog

    try:
        Catalog(location, passphrase).choose()
    except BackupError as error:
        raise Uncertain(f"the rollback is complete, but a restore would fail now: {error}") from error
