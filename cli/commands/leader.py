"""`raftkv leader`: transfer the leadership, and wait for the result."""

import click

from raftkv.admin.cluster import Admin
from raftkv.admin.shards.choice import group_status
from raftkv_cli.config.server_option import server_option
from raftkv_cli.output import json_option, print_json
from raftkv_cli.shards.option import one_group_option


@click.group()
def leader() -> None:
    """Transfer leadership."""


@leader.command()
@click.option("--to", metavar="NODE", help="The new leader.  [default: the most up-to-date voter]")
@server_option
@one_group_option
@json_option
def transfer(to: str | None, admin: Admin, group: str | None, as_json: bool) -> None:
    """Transfer leadership to another node.

    Use this before maintenance on the leader's machine. The command prints OK once the other node leads. It exits with
    1 if the transfer was refused or abandoned, and with 3 if no leader is known afterwards.
    """
    before, source = group_status(admin, group)
    successor = source.transfer(before, to)
    if as_json:
        print_json({"answer": "OK", "to": to, "leader": successor})
    else:
        click.echo("OK")
