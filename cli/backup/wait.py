"""`raftkv backup wait`: wait until the continuous backup has every acknowledged write."""

import click

from raftkv.admin.cluster import Admin
from raftkv_cli.backup import details
from raftkv_cli.config.server_option import server_option
from raftkv_cli.config.value_types import Seconds
from raftkv_cli.output import json_option, print_json


@click.command(epilog=details.WAIT)
@click.option(
    "--timeout", type=Seconds(0.1, 3600), default=30.0, show_default=True, metavar="SECONDS", help="How long to wait."
)
@server_option
@json_option
def wait(timeout: float, admin: Admin, as_json: bool) -> None:
    """Wait until all acknowledged writes are backed up.

    The leader of each group starts an upload at once; it needs backup_log_ms. The command prints OK once every write
    that was acknowledged before it started can be restored. If the backup fails, it exits with 1 and says why.
    """
    with admin.client() as client:
        client.wait_for_backup(timeout=timeout)
    if as_json:
        print_json({"answer": "OK"})
    else:
        click.echo("OK")
