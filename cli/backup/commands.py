"""`raftkv backup`: create a backup of a running cluster, verify one, and restore one."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click
import msgspec
from click.core import ParameterSource

from raftkv.admin.cluster import Admin
from raftkv.admin.history.fetch import query
from raftkv.admin.shards.backups import back_up_groups, group_backups, is_part
from raftkv.admin.shards.choice import chosen_groups
from raftkv.admin.shards.copies import missing_group
from raftkv.admin.shards.groups import at_group, group_named
from raftkv.backup.full.archive import Backup, check_unused, list_source, write_backup
from raftkv.backup.full.download import download
from raftkv.backup.full.manifest import Manifest, Source
from raftkv.backup.history.nodes import fixed
from raftkv.backup.history.protocol import Data, Item, Moment, Place, ReadState
from raftkv.backup.stores.location import Location
from raftkv.errors import BackupError, InvalidSettings
from raftkv.net.addresses import WILDCARDS
from raftkv.server.config.settings import Address
from raftkv.support.slots import HOME
from raftkv_cli.backup import details
from raftkv_cli.backup.export import export
from raftkv_cli.backup.groups import print_backups
from raftkv_cli.backup.listing import list_command
from raftkv_cli.backup.options import key_option, read_passphrase, replay_options
from raftkv_cli.backup.prune import prune
from raftkv_cli.backup.rollback import rollback
from raftkv_cli.backup.wait import wait
from raftkv_cli.config.backup_location import open_location
from raftkv_cli.config.file import config_option
from raftkv_cli.config.node_types import AddressType, NameType
from raftkv_cli.config.options import PREFIX, warn_of_ignored
from raftkv_cli.config.server_option import server_option
from raftkv_cli.config.value_types import Seconds, UserPath
from raftkv_cli.hints import shell_line, shell_word
from raftkv_cli.history.options import MomentType, moment_from, position_option
from raftkv_cli.output import json_option, print_json, print_line
from raftkv_cli.progress import progress_bar
from raftkv_cli.recovery.online import ONLINE_ONLY, backup_choice, online_options, refuse_options, run_online
from raftkv_cli.shards.option import group_option

if TYPE_CHECKING:
    from raftkv.backup.full.unpack import Finish, Restored, Target
    from raftkv.backup.restore.replay import Replay

_CHOOSE_ENCRYPTION = "give the passphrase with --key-file FILE, or --no-encryption for a plain backup"


@click.group()
def backup() -> None:
    """Create, inspect and restore backups."""


backup.add_command(list_command)
backup.add_command(export)
backup.add_command(wait)
backup.add_command(rollback)
backup.add_command(prune)


@backup.command(epilog=details.CREATE)
@click.argument("destination", metavar="DEST")
@key_option("Encrypt the backup with the passphrase in this file.")
@click.option("--no-encryption", is_flag=True, help="Write a plain backup, even if the node has a passphrase.")
@click.option("--at", type=MomentType(), help="Back up this recent point in time instead; see `raftkv history`.")
@position_option("--before", "Back up the state just before the write at POSITION.")
@click.option(
    "--allow-stale",
    is_flag=True,
    help="Copy the node's state even without a quorum. It may lack acknowledged writes.",
)
@click.option(
    "--timeout",
    type=Seconds(0.1, 3600),
    default=15.0,
    show_default=True,
    metavar="SECONDS",
    help="How long to wait for a leader, or for a silent node.",
)
@group_option("all")
@server_option
@json_option
def create(
    destination: str,
    backup_key_file: Path | None,
    no_encryption: bool,
    at: Moment | None,
    before: Place | None,
    allow_stale: bool,
    timeout: float,
    group: str | None,
    admin: Admin,
    as_json: bool,
) -> None:
    """Back up a running cluster to DEST.

    DEST is a new or empty directory, or an fsspec URL such as s3://bucket/path. The backup is the state at one log
    position, and includes every write that was acknowledged before the command started. Any node can provide it. If
    that node fails, the backup starts again at the next node of --server.

    Each group of a sharded cluster gets its own backup in DEST/GROUP. They are not of one instant.
    """
    if (
        no_encryption
        and click.get_current_context().get_parameter_source("backup_key_file") is ParameterSource.COMMANDLINE
    ):
        raise click.UsageError("give either --key-file or --no-encryption")
    location = open_location(destination, "DEST", _warn)
    passphrase = None if no_encryption else read_passphrase(backup_key_file)
    is_plain_by_default = passphrase is None and not no_encryption
    if is_plain_by_default and os.environ.get(f"{PREFIX}BACKUP_KEY"):
        raise click.UsageError(f"{PREFIX}BACKUP_KEY is not read; {_CHOOSE_ENCRYPTION}")
    at = moment_from(at, before)
    moment = None if at is None else fixed(at)
    check_unused(location)
    if (at or group is not None) and (groups := chosen_groups(admin, group, has_position=isinstance(at, Place))):
        admin = at_group(admin, group_named(groups, group or HOME))  # only home's history reaches before all splits

    def take(nodes: Admin, locate: Callable[[Source], Location]) -> Manifest:
        def place(source: Source) -> Location:
            if is_plain_by_default and source.has_passphrase is True:
                raise click.UsageError(f"{source.node} encrypts its backups; {_CHOOSE_ENCRYPTION}")
            return locate(source)

        if moment is not None:
            write = partial(_write_past, place, passphrase)
            return query(nodes, ReadState(moment()), write, timeout_s=timeout, stale=allow_stale)
        with progress_bar("backing up") as progress:
            return download(
                list(nodes.resolved_addresses()),
                lambda address: nodes.open_connection(address, timeout_s=timeout),
                location,
                passphrase,
                timeout_s=timeout,
                allow_stale=allow_stale,
                progress=progress,
                place=place,
            )

    made = {location: take(admin, lambda source: location)} if group else back_up_groups(admin, location, take)
    _report("created", location, made, as_json)


def _warn(message: str) -> None:
    click.echo(f"warning: {message}", err=True)


def _write_past(place: Callable[[Source], Location], passphrase: bytes | None, items: Iterator[Item]) -> Manifest:
    parts = (item.data for item in items if isinstance(item, Data))
    source = msgspec.json.decode(next(parts), type=Source)
    return write_backup(place(source), source, parts, passphrase)


@backup.command(epilog=details.VERIFY)
@click.argument("source", metavar="SRC")
@replay_options
@key_option()
@config_option
@json_option
def verify(source: str, at: Moment | None, log: str | None, backup_key_file: Path | None, as_json: bool) -> None:
    """Check that the backup at SRC is complete and undamaged.

    This reads all of it, and needs no cluster. The exit code is 1 if the backup cannot be restored.

    If SRC is the location in backup_to of a continuous backup, its writes are replayed in a temporary directory.
    """
    from raftkv_cli.backup import continuous

    location = open_location(source, "SRC", _warn)
    passphrase, checked = read_passphrase(backup_key_file), {}
    names = list_source(location)
    if continuous.is_continuous(location, names, at, log):
        continuous.verify(location, passphrase, at, log, _warn, as_json=as_json)
        return
    for place in group_backups(location, names) or [location]:
        try:
            found = Backup(place, passphrase)
            with progress_bar("verifying") as progress:
                found.verify(progress)
        except BackupError as error:
            if place is location:
                raise
            raise BackupError(f"{place}: {error}") from error
        checked[place] = found.manifest
    maps = [manifest.source.shards for manifest in checked.values() if manifest.source.shards]
    if location not in checked and (missing := missing_group(maps)):
        raise BackupError(f"the backup in {location} is incomplete: it lacks group {missing}")
    _report("verified", location, checked, as_json)


@backup.command(epilog=details.RESTORE)
@click.argument("source", metavar="SRC")
@online_options
@click.option("--data-dir", type=UserPath(file_okay=False), help="Only fill this new or empty directory.")
@click.option("--name", type=NameType(), help="With --data-dir, the name of the restored node.")
@click.option("--peer", type=AddressType(), help="With --data-dir, the address at which other nodes will reach it.")
@click.option(
    "--new-cluster",
    is_flag=True,
    help="Create an unrelated cluster, for a drill or a copy. It cannot stop the original, whose clients refuse it.",
)
@click.option(
    "--replace-cluster",
    is_flag=True,
    help="Stop the original cluster even if it has a leader. Its writes since the backup are lost.",
)
@click.option("--cluster-name", type=NameType(), help="Rename the cluster.  [default: the name in the backup]")
@replay_options
@key_option()
@config_option
@json_option
@click.pass_context
def restore(
    ctx: click.Context,
    /,
    source: str,
    data_dir: Path | None,
    name: str | None,
    peer: Address | None,
    new_cluster: bool,
    replace_cluster: bool,
    cluster_name: str | None,
    at: Moment | None,
    log: str | None,
    backup_key_file: Path | None,
    as_json: bool,
    **online: object,
) -> None:
    """Restore the cluster, or one data directory, from the backup at SRC.

    Start all nodes first, the lost ones empty. SRC is a location of backup_to, which the nodes read with their own
    credentials and passphrase. The command works like `raftkv recover`: without --at or --log, it prefers a node that
    has newer data. Revisions and fencing tokens jump ahead, so that none is issued twice. All leases end.

    With --data-dir, it fills a directory on this machine, and SRC may also be one full backup. Do that on one machine
    only. The result is a cluster of one node, which the others join with empty directories. The node refuses to serve
    while the original cluster has a leader; otherwise that cluster's nodes stop when they contact it.

    Restore each group of a sharded cluster by itself, and then run `raftkv shard resume`.

    \b
    Examples:
      raftkv backup restore s3://backups/raftkv --config prod/operator.toml
      raftkv backup restore s3://b/flags --join flags:7101 --secret-file key
    """
    if data_dir is None:
        refuse_options(
            ctx,
            ("name", "peer", "new_cluster", "replace_cluster", "cluster_name", "backup_key_file"),
            "needs --data-dir",
        )
        run_online(ctx, *backup_choice(source, at, log))
        return
    refuse_options(ctx, ONLINE_ONLY, "is for running nodes, and cannot be given with --data-dir")
    if name is None or peer is None:
        raise InvalidSettings("--data-dir needs --name and --peer")
    # Imported here so that the other commands start without loading RocksDB.
    from raftkv.backup.full import unpack
    from raftkv_cli.backup import continuous

    if peer.host in WILDCARDS:
        raise InvalidSettings(f"--peer is {peer}, which no other machine can dial; give the node's advertised address")
    if new_cluster and replace_cluster:
        raise InvalidSettings("--new-cluster leaves the original running and --replace-cluster stops it; give only one")
    warn_of_ignored("cluster_name")
    begun_ms = time.time_ns() // 1_000_000
    location = open_location(source, "SRC", _warn)
    passphrase = read_passphrase(backup_key_file)
    options = _restore_options(new_cluster, replace_cluster, cluster_name, backup_key_file)
    target = unpack.Target(
        data_dir=data_dir,
        name=name,
        peer_address=str(peer),
        new_cluster=new_cluster,
        cluster_name=cluster_name,
        replace_cluster=replace_cluster,
        begun_ms=begun_ms,
    )
    found, restored = _fill_directory(target, location, passphrase, at, log, options)
    if as_json:
        print_json(restored)
        return
    print_line(f"restored {_described(found.manifest) if isinstance(found, Backup) else continuous.described(found)}")
    _print_next_steps(restored, data_dir, peer, new_cluster=new_cluster)


def _fill_directory(
    target: Target, location: Location, passphrase: bytes | None, at: Moment | None, log: str | None, options: str
) -> tuple[Backup | Replay, Restored]:
    from raftkv.backup.continuous.rereading import choosing_again
    from raftkv.backup.full import unpack
    from raftkv.backup.restore.source import fixed_moment
    from raftkv.server.startup.data_directory import WAL_SETTINGS

    moment = fixed_moment(at)

    def attempt() -> tuple[Backup | Replay, Restored]:
        found, finish = _find_source(location, passphrase, moment, log, options, new_cluster=target.new_cluster)
        with progress_bar("restoring") as progress:
            return found, unpack.restore(found, target, WAL_SETTINGS, progress, finish=finish)

    return choosing_again(attempt)


def _find_source(
    location: Location, passphrase: bytes | None, at: Moment | None, log: str | None, options: str, *, new_cluster: bool
) -> tuple[Backup | Replay, Finish | None]:
    """Return what to restore, and the step that records its line of descent."""
    from raftkv.backup.restore.replay import ancestors_of_backup, record_descent
    from raftkv.backup.stores.hashes import normal_forms
    from raftkv_cli.backup import continuous

    found: Backup | Replay
    names = list_source(location)
    if is_continuous := continuous.is_continuous(location, names, at, log):
        found = continuous.replay_to_restore(location, passphrase, at, log, _warn, options)
        ancestors = found.ancestors
    else:
        _refuse_groups(location, names, options)
        found = Backup(location, passphrase)
        ancestors = () if new_cluster else ancestors_of_backup(location, found.manifest)
    if new_cluster or not ancestors:
        return found, None
    forms = normal_forms(str(location if is_continuous else location.parent()))
    return found, partial(record_descent, ancestors, read_from=tuple(sorted(forms)))


def _refuse_groups(location: Location, names: list[str], options: str) -> None:
    if parts := group_backups(location, names):
        raise BackupError(
            f"{location} holds a sharded cluster, and each group needs its own node. Run:\n"
            + "".join(f"  raftkv backup restore {_source_word(part)} {options}\n" for part in parts)
            + "Then start these nodes, and run `raftkv shard resume` with all of them in --server"
        )


def _print_next_steps(restored: Restored, data_dir: Path, peer: Address, *, new_cluster: bool) -> None:
    name = restored.name
    cluster = f"the new cluster {restored.cluster_name}"
    if not new_cluster:
        cluster = f"{restored.cluster_name} in the new epoch {restored.epoch}"
    print_line(f"{name} is the only voter of {cluster}. Revisions and tokens continue above {restored.revision}.")
    command = f"raftkv node --name {name} --data-dir {shell_word(data_dir)} --peer {shell_word(str(peer))}"
    if new_cluster:
        print_line(
            "Do not give it the original's settings: with the same backup_to, it would fork the original's backup."
        )
        print_line("Start it with:")
        command = _without_inherited_settings(command)
    else:
        print_line("It takes the original's place. For a drill, do not start it, but restore again with --new-cluster.")
        print_line("Start it with its usual settings, or with:")
    print_line(f"  {command} --client HOST:PORT")
    usual = "" if new_cluster or restored.source.shards else "their usual settings, or "
    print_line(f"Then start the other nodes with empty directories and {usual}--join {peer}")
    print_line("Do not restore the backup on them too.")
    if (shards := restored.source.shards) is not None:
        print_line(f"This is only the group {shards.group}. It serves nothing until all groups run, and you run:")
        print_line("  raftkv shard resume --server HOST:PORT,…   (a node of each group)")
    if os.name == "posix" and data_dir.stat().st_uid == 0:
        print_line("The directory belongs to root. If the node runs as another user, first run:")
        print_line(f"  chown -R USER: {shell_word(data_dir)}")


def _without_inherited_settings(command: str) -> str:
    """Return a command line that runs `command` without the variables that would tie it to the original."""
    prefixes = tuple(PREFIX + name for name in ("BACKUP_", "CLUSTER", "CONFIG", "JOIN", "RESTORE_IF_EMPTY"))
    removals = [f"-u {shell_word(name)}" for name in sorted(os.environ) if name.startswith(prefixes)]
    return " ".join(["env", *removals, command]) if removals else command


def _source_word(location: Location) -> str:
    text = str(location)
    return shell_word(text if "://" in text else Path(text))


def _restore_options(new_cluster: bool, replace_cluster: bool, cluster_name: str | None, key_file: Path | None) -> str:
    """Return the options that restore one group as the user has asked for the whole cluster."""
    words: list[str | Path] = ["--data-dir", "DIR", "--name", "NAME", "--peer", "HOST:PORT"]
    if new_cluster:
        words.append("--new-cluster")
    if replace_cluster:
        words.append("--replace-cluster")
    if cluster_name is not None:
        words += ["--cluster-name", cluster_name]
    if key_file is not None:
        words += ["--key-file", key_file]
    return shell_line(words)


def _described(manifest: Manifest) -> str:
    source = manifest.source
    part = f"only group {source.shards.group} of " if source.shards and is_part(source) else ""
    return (
        f"{part}the cluster {source.cluster_name} as of {source.created:%Y-%m-%d %H:%M:%S} UTC (entry {source.index} on "
        f"{source.node}): {manifest.rows:,} rows, {manifest.data_bytes:,} bytes, "
        f"{'not encrypted' if manifest.salt is None else 'encrypted'}"
    )


def _report(verb: str, location: Location, backups: dict[Location, Manifest], as_json: bool) -> None:
    """Describe the backup in `location`, which is the only one of `backups` or holds them."""
    if as_json:
        documents = [
            {"location": str(place), "encrypted": manifest.salt is not None} | msgspec.to_builtins(manifest)
            for place, manifest in backups.items()
        ]
        whole = {"location": str(location), "encrypted": documents[0]["encrypted"], "groups": documents}
        print_json(documents[0] if location in backups else whole)
        return
    print_line(f"{verb} {location}")
    if location in backups:
        print_line(f"It holds {_described(backups[location])}.")
    else:
        print_backups([*backups.values()])
