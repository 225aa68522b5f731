"""`raftkv backup`: create a backup of a running cluster, verify one, and restore one."""

from __future__ import annotations

import os
import shlex
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

import click
import msgspec

from raftkv.backup.archive import Backup, check_unused, write_backup
from raftkv.backup.download import download
from raftkv.backup.encryption import check_passphrase
from raftkv.backup.location import Location, locate
from raftkv.backup.manifest import Manifest, Source
from raftkv.errors import InvalidSettings
from raftkv.history.protocol import Data, Item, Moment, Place, ReadState
from raftkv.server.settings import Address
from raftkv.text.files import read_text
from raftkv_cli.config.file import config_option
from raftkv_cli.config.options import AddressType, NameType, Setting, warn_of_ignored
from raftkv_cli.config.server_option import client_settings, in_resolution_order, server_option
from raftkv_cli.config.value_types import Seconds, UserPath
from raftkv_cli.history.fetch import query
from raftkv_cli.history.options import MomentType, moment_from, position_option
from raftkv_cli.output import json_option, print_json, print_line
from raftkv_cli.progress import interrupt_on_sigterm, progress_bar
from raftkv_cli.queries import open_connection

_Function = TypeVar("_Function", bound=Callable[..., Any])


def _key_option(help: str) -> Callable[[_Function], _Function]:
    """Return the option for the setting `backup_key_file`, which nodes use for scheduled backups."""
    return click.option(
        "--backup-key-file", "--key-file", cls=Setting, type=UserPath(dir_okay=False), show_envvar=True, help=help
    )


@click.group()
def backup() -> None:
    """Create, verify and restore backups."""


@backup.command()
@click.argument("destination", metavar="DEST")
@_key_option("Encrypt the backup with the passphrase in this file.")
@click.option("--at", type=MomentType(), help="Back up this recent moment instead; see `raftkv history`.")
@position_option("--before", "Back up the moment just before the write at POSITION.")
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
@server_option
@json_option
def create(
    destination: str,
    backup_key_file: Path | None,
    at: Moment | None,
    before: Place | None,
    allow_stale: bool,
    timeout: float,
    server: str,
    as_json: bool,
) -> None:
    """Back up a running cluster to DEST.

    DEST is a new or empty directory, or an fsspec URL such as s3://bucket/path. The backup is the state at one log
    position, and includes every write that was acknowledged before the command started. Any node can provide it. If
    that node fails, the backup starts again at the next node of --server.
    """
    location, passphrase = locate(destination, what="DEST"), _passphrase(backup_key_file)
    if (at := moment_from(at, before)) is not None:
        check_unused(location)
        with interrupt_on_sigterm():
            write = partial(_write_past, location, passphrase)
            _report(
                "created", location, query(server, ReadState(at), write, timeout_s=timeout, stale=allow_stale), as_json
            )
        return
    settings = client_settings(server)
    addresses = [str(address) for address in in_resolution_order(settings.addresses)]
    with interrupt_on_sigterm(), progress_bar("backing up") as progress:
        manifest = download(
            addresses,
            lambda address: open_connection(settings, address, timeout_s=timeout),
            location,
            passphrase,
            timeout_s=timeout,
            allow_stale=allow_stale,
            progress=progress,
        )
    _report("created", location, manifest, as_json)


def _write_past(location: Location, passphrase: bytes | None, items: Iterator[Item]) -> Manifest:
    parts = (item.data for item in items if isinstance(item, Data))
    return write_backup(location, msgspec.json.decode(next(parts), type=Source), parts, passphrase)


@backup.command()
@click.argument("source", metavar="SRC")
@_key_option("The file with the passphrase of an encrypted backup.")
@config_option
@json_option
def verify(source: str, backup_key_file: Path | None, as_json: bool) -> None:
    """Check that the backup at SRC is complete and undamaged.

    This reads all of it, and needs no cluster. The exit code is 1 if the backup cannot be restored.
    """
    location = locate(source, what="SRC")
    found = Backup(location, _passphrase(backup_key_file))
    with progress_bar("verifying") as progress:
        found.verify(progress)
    _report("verified", location, found.manifest, as_json)


@backup.command()
@click.argument("source", metavar="SRC")
@click.option("--data-dir", required=True, type=UserPath(file_okay=False), help="A new or empty directory.")
@click.option("--name", required=True, type=NameType(), help="The name of the restored node.")
@click.option("--peer", required=True, type=AddressType(), help="The address at which other nodes will reach it.")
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
@_key_option("The file with the passphrase of an encrypted backup.")
@config_option
@json_option
def restore(
    source: str,
    data_dir: Path,
    name: str,
    peer: Address,
    new_cluster: bool,
    replace_cluster: bool,
    cluster_name: str | None,
    backup_key_file: Path | None,
    as_json: bool,
) -> None:
    """Fill an empty data directory from the backup at SRC.

    Restore on one machine only. The result is a cluster of one node, which the others join with empty directories.
    The node refuses to serve while the original cluster has a leader; otherwise that cluster's nodes stop when they
    contact it. Revisions and fencing tokens jump ahead, so that none is issued twice. All leases end.
    """
    # Imported here so that the other commands start without loading RocksDB.
    from raftkv.backup import restore as restoring
    from raftkv.server.data_directory import WAL_SETTINGS

    if peer.host in ("0.0.0.0", "::"):  # noqa: S104 - compared, not bound
        raise InvalidSettings(f"--peer is {peer}, which no other machine can dial; give the node's advertised address")
    if new_cluster and replace_cluster:
        raise InvalidSettings("--new-cluster leaves the original running and --replace-cluster stops it; give only one")
    warn_of_ignored("cluster_name")
    found = Backup(locate(source, what="SRC"), _passphrase(backup_key_file))
    target = restoring.Target(
        data_dir=data_dir,
        name=name,
        peer_address=str(peer),
        new_cluster=new_cluster,
        cluster_name=cluster_name,
        replace_cluster=replace_cluster,
    )
    with interrupt_on_sigterm(), progress_bar("restoring") as progress:
        restored = restoring.restore(found, target, WAL_SETTINGS, progress)
    if as_json:
        print_json(restored)
        return
    cluster = f"the new cluster {restored.cluster_name}"
    if not new_cluster:
        cluster = f"{restored.cluster_name} in the new epoch {restored.epoch}"
    print_line(f"restored {_described(found.manifest)}")
    print_line(f"{name} is the only voter of {cluster}. Revisions and tokens continue above {restored.revision}.")
    print_line("Start it with its usual settings, or with:")
    print_line(f"  raftkv node --name {name} --data-dir {shlex.quote(str(data_dir))} --peer {peer} --client HOST:PORT")
    usual = "" if new_cluster or restored.source.shards else "their usual settings, or "
    print_line(f"Then start the other nodes with empty directories and {usual}--join {peer}")
    print_line("Do not restore the backup on them too.")
    if (shards := restored.source.shards) is not None:
        print_line(f"This is only the group {shards.group}. It serves nothing until all groups run, and you run:")
        print_line("  raftkv shard resume --server HOST:PORT,…   (a node of each group)")
    if os.name == "posix" and data_dir.stat().st_uid == 0:
        print_line("The directory belongs to root. If the node runs as another user, first run:")
        print_line(f"  chown -R USER: {shlex.quote(str(data_dir))}")


def _passphrase(key_file: Path | None) -> bytes | None:
    if key_file is None:
        return None
    passphrase = read_text(key_file, what="--key-file").strip().encode()
    check_passphrase(passphrase, what="--key-file")
    return passphrase


def _described(manifest: Manifest) -> str:
    source = manifest.source
    return (
        f"the cluster {source.cluster_name} as of {source.created:%Y-%m-%d %H:%M:%S} UTC (entry {source.index} on "
        f"{source.node}): {manifest.rows:,} rows, {manifest.data_bytes:,} bytes, "
        f"{'not encrypted' if manifest.salt is None else 'encrypted'}"
    )


def _report(verb: str, location: Location, manifest: Manifest, as_json: bool) -> None:
    if as_json:
        print_json({"location": str(location), "encrypted": manifest.salt is not None} | msgspec.to_builtins(manifest))
    else:
        print_line(f"{verb} {location}")
        print_line(f"It holds {_described(manifest)}.")
