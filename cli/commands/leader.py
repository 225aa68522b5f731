"""`raftkv leader`: transfer the leadership, and wait for the result."""

from __future__ import annotations

import time
from contextlib import suppress
from typing import Final

import click

from raftkv.codec.status import ClusterStatus
from raftkv.errors import RaftkvError, Unavailable, Uncertain
from raftkv_cli.config.server_option import server_option
from raftkv_cli.hints import Hint
from raftkv_cli.output import json_option, print_json
from raftkv_cli.polling import POLL_SECONDS
from raftkv_cli.queries import LEADER_TIMEOUT_S, ask, cluster_status
from raftkv_cli.shards.option import group_status, one_group_option

DEFAULT_ELECTION_TIMEOUT_MS: Final = 1_000
MARGIN_S: Final = 2.0


@click.group()
def leader() -> None:
    """Transfer leadership."""


@leader.command()
@click.option("--to", metavar="NODE", help="The new leader.  [default: the most up-to-date voter]")
@server_option
@one_group_option
@json_option
def transfer(to: str | None, server: str, group: str | None, as_json: bool) -> None:
    """Transfer leadership to another node.

    Use this before maintenance on the leader's machine. The command prints OK once the other node leads. It exits with
    1 if the transfer was refused or abandoned, and with 3 if no leader is known afterwards.
    """
    before, source = group_status(server, group)
    ask(source, "RAFTKV.TRANSFER", *([to] if to else []))
    try:
        successor = _await_successor(source, before, to)
    except KeyboardInterrupt as error:
        raise Uncertain("the command was interrupted") from error
    if as_json:
        print_json({"answer": "OK", "to": to, "leader": successor})
    else:
        click.echo("OK")


def _await_successor(servers: str, before: ClusterStatus, to: str | None) -> str:
    """Return the new leader. The old one abandons a transfer after an election timeout.

    Raises:
        Unavailable: The leader is the same as before, or is not `to`.
        Uncertain: No leader is known.
    """
    settings = {} if before.report is None else before.report.settings
    wait_s = 2 * settings.get("election_timeout_ms", DEFAULT_ELECTION_TIMEOUT_MS) / 1000 + MARGIN_S
    deadline = time.monotonic() + wait_s
    while True:
        current = None
        with suppress(RaftkvError):
            current = cluster_status(servers, timeout_s=LEADER_TIMEOUT_S).leader
        if current is not None and current != before.leader and to in (None, current):
            return current
        if time.monotonic() > deadline:
            break
        time.sleep(POLL_SECONDS)
    if current is None:
        raise Uncertain(f"no leader is known {wait_s:g} s after the transfer began")
    raise Unavailable(
        f"{to or 'another voter'} did not take over within {wait_s:g} s, and {current} is the leader; "
        f"`{Hint.DOCTOR.line()}` shows which nodes are in trouble"
    )
