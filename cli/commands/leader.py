"""`raftkv leader`: request a leadership transfer."""

from __future__ import annotations

import click

from raftkv_cli.config.server_option import server_option
from raftkv_cli.output import json_option, print_json
from raftkv_cli.queries import ask


@click.group()
def leader() -> None:
    """Transfer leadership."""


@leader.command()
@click.option("--to", metavar="NODE", help="The new leader.  [default: the most up-to-date voter]")
@server_option
@json_option
def transfer(to: str | None, server: str, as_json: bool) -> None:
    """Transfer leadership to another node.

    Use this before maintenance on the leader's machine. The command returns once the leader has accepted the request.
    `raftkv status` shows the new leader; if it has not changed, the leader's log says why.
    """
    answer = ask(server, "RAFTKV.TRANSFER", *([to] if to else []))
    text = answer.decode() if isinstance(answer, bytes) else str(answer)
    if as_json:
        print_json({"answer": text, "to": to})
    else:
        click.echo(text)
