"""`raftkv users reset`: regain access to a cluster whose administrators are locked out."""

import secrets
from pathlib import Path

import click

from raftkv.errors import InvalidRequest
from raftkv.storage import users_file
from raftkv.storage.disk import OsDisk
from raftkv.storage.identity import load_identity
from raftkv.storage.wal.wal import LOCK_PATH
from raftkv_cli.commands import details
from raftkv_cli.config.data_owner import check_user
from raftkv_cli.config.value_types import UserPath


@click.group(epilog=details.USERS)
def users() -> None:
    """Regain access after losing a password.

    Users are managed with the ACL command of any Redis client, such as `raftkv shell ACL LIST`.
    """


@users.command()
@click.option(
    "--data-dir", required=True, type=UserPath(exists=True, file_okay=False), help="The directory of a stopped node."
)
def reset(data_dir: Path) -> None:
    """Reset the default user, through the data directory of one stopped node.

    When that node starts again, the whole cluster's default user is enabled with all permissions. Its only password is
    then that of the node's --password-file; without that setting it needs none. The other users and all data are kept,
    and the other nodes keep running. In a sharded cluster, this resets one group: repeat it with a node of each.
    """
    check_user(data_dir)
    disk = OsDisk(data_dir)
    identity = load_identity(disk)
    if identity is None:
        raise InvalidRequest(f"{data_dir} is not the data directory of a node")
    lock = disk.lock(LOCK_PATH)
    try:
        users_file.store(disk, users_file.RESET_PATH, secrets.token_bytes(16))
    finally:
        lock.release()
    click.echo(
        "The default user will be reset when this node runs again and the cluster has a leader.\n"
        "Start it with --password-file FILE to give that user a password; otherwise it will need none."
    )
