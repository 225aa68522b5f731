"""`raftkv recover`: begin a new epoch after a majority of the voters is permanently lost."""

from pathlib import Path

import click

from raftkv.codec.recovery import BackupChoice
from raftkv_cli.config.file import config_option
from raftkv_cli.config.node_options import node_options
from raftkv_cli.config.value_types import UserPath
from raftkv_cli.output import json_option
from raftkv_cli.recovery import details
from raftkv_cli.recovery.offline import recover_directory
from raftkv_cli.recovery.online import ONLINE_ONLY, cancel_online, online_options, refuse_options, run_online


@click.command(epilog=details.RECOVER)
@config_option
@online_options
@click.option("--show", is_flag=True, help="Only show what would be used, and change nothing.")
@click.option("--ignore-backup", is_flag=True, help="Give up the writes that only the backup has, or may have.")
@click.option("--cancel", is_flag=True, help="End a recovery whose epoch has not begun, and release its nodes.")
@click.option(
    "--data-dir",
    type=UserPath(exists=True, file_okay=False),
    help="Recover only this directory of a stopped node, on its machine.",
)
@click.option("--cluster-name", help="With --data-dir, confirm with the cluster's name instead of typing it.")
@node_options(per_node=True, only=("backup_to",))
@json_option
@click.pass_context
def recover(
    ctx: click.Context,
    /,
    show: bool,
    ignore_backup: bool,
    cancel: bool,
    data_dir: Path | None,
    cluster_name: str | None,
    backup_to: str | None,
    as_json: bool,
    **online: object,
) -> None:
    """Recover the cluster after the loss of a majority.

    Start all nodes first, the lost ones empty. The command asks them and their backup, shows what it would use, and asks
    for confirmation. Writes that this source lacks are lost. It returns when the cluster is whole and backed up. If it
    is interrupted, the nodes go on; repeat it to follow them. It refuses while the cluster has a leader, or a majority
    with data.

    Revisions and fencing tokens jump ahead, so that none is issued twice. All leases and watches end. Each node keeps
    its earlier data in a subdirectory set-aside-N.

    On a container platform, give the service's name in --join. The command then finds the instances itself.

    With --data-dir, one stopped node becomes the only voter. Use that for clusters without a secret.
    It refuses while the node's last backup location, or --backup-to, is ahead of it. --json then implies --show, unless
    --cluster-name is given.

    \b
    Examples:
      raftkv recover --config prod/operator.toml
      raftkv recover --join flags.internal:7101 --secret-file key
    """
    if data_dir is not None:
        refuse_options(ctx, (*ONLINE_ONLY, "cancel"), "is for running nodes, and cannot be given with --data-dir")
        recover_directory(
            data_dir, cluster_name, backup_to, checks_backup=not ignore_backup, show=show, as_json=as_json
        )
        return
    refuse_options(ctx, ("cluster_name", "backup_to"), "needs --data-dir")
    if cancel:
        refuse_options(ctx, ("show",), "cannot be given with --cancel")
        cancel_online(ctx)
    else:
        run_online(ctx, None if ignore_backup else BackupChoice(), only_shows=show)
