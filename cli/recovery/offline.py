"""`raftkv recover --data-dir`: make one stopped node the only voter of a new epoch."""

from __future__ import annotations

import sys
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click
import structlog
from msgspec import structs

from raftkv.admin.effects import note_change
from raftkv.backup.stores.location import disconnect
from raftkv.backup.stores.redaction import redacted
from raftkv.errors import BackupError, InvalidRequest, InvalidSettings
from raftkv.storage.backup_note import noted_location
from raftkv.storage.disk import OsDisk
from raftkv.storage.identity import load_identity
from raftkv.storage.state.binding import require_rocksdb
from raftkv.storage.wal.wal import LOCK_PATH
from raftkv_cli.config.backup_location import open_location
from raftkv_cli.config.data_owner import check_user
from raftkv_cli.output import print_json, print_line
from raftkv_cli.progress import progress_bar
from raftkv_cli.reporter import TerminalReporter

if TYPE_CHECKING:
    from raftkv.server.recovery.survivor import Survivor, SurvivorData

_TEXT = """\
{name} belongs to the cluster {cluster}, whose voters are {voters}.
Its newest entry is {last.index} of term {last.term} in epoch {epoch}; it knows that entries up to {committed} were committed.

If you force a new cluster from this node:
  - Every acknowledged write that is not among these entries is lost. There is no way to know how many there are.
  - Entries after {committed} take effect, although their clients may never have been told that they succeeded.
  - Revisions and fencing tokens jump ahead, and all leases and watches end.
  - All other nodes leave the cluster permanently, even if they turn out to be alive. Do not run them out of
    reach of this node: a majority of them would continue as a separate cluster. Move their directories away
    and start them with --join.

If a majority of {voters} can still be started, do that instead: then nothing is lost.
Otherwise, first run --show on every remaining node, and choose the one whose newest entry has the highest epoch,
then the highest term, and then the highest index.
"""


def recover_directory(
    data_dir: Path, cluster_name: str | None, backup_to: str | None, *, checks_backup: bool, show: bool, as_json: bool
) -> None:
    """Show what the node holds, and unless that is all, recover it.

    Raises:
        InvalidRequest: It is not a node's data directory, or belongs to another user, or the backup is ahead.
        StorageError: It is unusable, or the node is running.
    """
    # Imported here so that the other commands start without loading RocksDB.
    from raftkv.server.recovery.epoch import build_offline
    from raftkv.server.recovery.replacement import commit_replacement, finish_replacement
    from raftkv.server.recovery.survivor import open_survivor, read_survivor

    require_rocksdb()
    only_shows = show or (as_json and cluster_name is None)
    if not only_shows:
        check_user(data_dir)
    events = structlog.wrap_logger(structlog.PrintLogger(sys.stderr))  # standard output is reserved for the result
    with read_survivor(data_dir, events) as data:
        found = data.summary()
    if not as_json:
        click.echo(_described(found))
    elif only_shows:
        print_json(found)
    if only_shows:
        return
    _confirm(found, cluster_name)
    disk = OsDisk(data_dir)
    changed = InvalidRequest(f"{data_dir} has changed since it was shown; stop its node, and repeat the command")
    with ExitStack() as stack:
        stack.callback(disk.lock(LOCK_PATH).release)
        finish_replacement(disk)
        if (identity := load_identity(disk)) is None:
            raise changed
        with open_survivor(disk, identity, events) as data:
            if data.summary() != found:
                raise changed
            check = partial(_check_backup, data, (backup_to or noted_location(disk)) if checks_backup else "")
            with progress_bar("recovering") as progress:
                build_offline(disk, data, time.time_ns() // 1_000_000, progress, check)
        note_change()
        kept_in = commit_replacement(disk, has_data=True)
    _print_result(found, data_dir / kept_in, is_sharded=data.source.shards is not None, as_json=as_json)


def _confirm(found: Survivor, typed: str | None) -> None:
    if typed is None:
        typed = click.prompt("Type the name of the cluster to continue", type=str)
    if typed != found.cluster:
        raise InvalidSettings(f"the cluster is called {found.cluster}, not {typed}; nothing was changed")


def _check_backup(data: SurvivorData, where: str) -> None:
    from raftkv.server.recovery.backups import log_ahead_of

    if not where:
        return
    location = None
    try:
        location = open_location(where, "the backup location", TerminalReporter().warn)
        log = log_ahead_of(location, data)
    except (BackupError, InvalidSettings) as error:
        raise InvalidRequest(
            f"nothing was changed, because the backup may have newer writes: {error}. Give its location and login in "
            "--backup-to, or give those writes up with --ignore-backup"
        ) from error
    finally:
        disconnect(location)
    if log is not None:
        raise InvalidRequest(
            f"nothing was changed, because the backup in {redacted(where)} has writes that {data.identity.node} lacks. "
            "Recover from a newer node, or use `raftkv backup restore`. To give those writes up, give --ignore-backup"
        )


def _print_result(found: Survivor, kept_in: Path, *, is_sharded: bool, as_json: bool) -> None:
    epoch = found.epoch + 1
    if as_json:
        print_json(structs.replace(found, epoch=epoch, voters=(found.name,)))
    else:
        print_line(f"done: {found.name} is the only voter of epoch {epoch}. Start it, then join the other nodes to it.")
        print_line(f"Its earlier data is in {kept_in}; delete that once you trust the result.")
    if is_sharded:
        click.echo(
            "The cluster is sharded: this group serves nothing until you run "
            "`raftkv shard resume --server HOST:PORT,…` with a node of each group.",
            err=as_json,
        )


def _described(found: Survivor) -> str:
    text = _TEXT.format(
        name=found.name,
        cluster=found.cluster,
        voters=", ".join(found.voters),
        last=found.last,
        epoch=found.epoch,
        committed=found.committed,
    )
    if found.suspect is None:
        return text
    return (
        f"{text}\nThe end of its log was unreadable after a crash: it may lack acknowledged entries up to "
        f"{found.suspect}.\n"
    )
