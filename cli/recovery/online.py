"""Runs a recovery or a restore on the running nodes, from the operator's machine."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

import click
from click.core import ParameterSource
from msgspec.structs import replace

from raftkv.backup.history.protocol import Moment, Time
from raftkv.backup.stores.location import check_location
from raftkv.backup.stores.redaction import redacted, without_password
from raftkv.codec.recovery import BackupChoice
from raftkv.errors import InvalidRequest, InvalidSettings
from raftkv.server.config.settings import check_name, flag
from raftkv_cli.config.node_options import node_options
from raftkv_cli.config.peer_options import PEER_SETTINGS, peer_ports
from raftkv_cli.config.value_types import Seconds
from raftkv_cli.output import print_json, print_line
from raftkv_cli.reporter import TerminalReporter

if TYPE_CHECKING:
    from raftkv.admin.recovery.findings import Findings
    from raftkv.admin.recovery.operation import Operation, Recovered

ONLINE_ONLY: Final = ("join", "lost", "group", "timeout", "yes")


def online_options[Function: Callable[..., Any]](function: Function) -> Function:
    """Add the options that `run_online` reads from the context."""
    options = [
        node_options(per_node=True, only=(*PEER_SETTINGS, "join")),
        click.option(
            "--lost",
            multiple=True,
            metavar="NAME,…",
            help="Nodes that do not answer, and are gone for good or switched off.",
        ),
        click.option("--group", metavar="NAME", help="The group of a sharded cluster."),
        click.option(
            "--timeout",
            type=Seconds(0, 86_400, min_open=True),
            default=30,
            show_default=True,
            metavar="SECONDS",
            help="How long to wait for a node that does not answer, and for the backup.",
        ),
        click.option("--yes", is_flag=True, help="Do not ask for confirmation."),
    ]
    for option in reversed(options):
        function = option(function)
    return function


def refuse_options(ctx: click.Context, names: tuple[str, ...], why: str) -> None:
    """Raise `InvalidSettings` if the command line has one of the options `names`."""
    for name in names:
        if ctx.get_parameter_source(name) is ParameterSource.COMMANDLINE:
            raise InvalidSettings(f"{flag(name)} {why}")


def backup_choice(source: str, at: Moment | None, log: str | None) -> tuple[BackupChoice, str]:
    """Return the arguments `backup` and `asked` of `run_online` for a restore."""
    from raftkv.backup.restore.replay import absolute

    check_location(source, what="SRC")
    choice = BackupChoice(source if "://" in source else without_password(source), log)
    if isinstance(at, Time):
        choice = replace(choice, at_ms=absolute(at).ms)
    elif at is not None:
        choice = replace(choice, at_place=(at.index, at.commands))
    return choice, repr((redacted(choice.location).rstrip("/"), log, at))


def _operation(ctx: click.Context, backup: BackupChoice | None, asked: str) -> Operation:
    # Imported here so that the other commands start without loading the server.
    from raftkv.admin.recovery.operation import Operation, Wish

    params = ctx.params
    cluster, join = params["cluster"], params["join"]
    if ctx.get_parameter_source("join") is ParameterSource.COMMANDLINE or (join and cluster is None):
        refuse_options(ctx, ("cluster", "group"), "cannot be given with --join")
        cluster = None
    elif cluster is None:
        raise InvalidSettings(
            "give --config with the file operator.toml from `raftkv init`, --cluster or --join. For a stopped node's "
            "directory, give --data-dir"
        )
    else:
        join = None
    ports = peer_ports(cluster, params["secret_file"], params["tls_cert"], params["tls_key"], params["tls_ca"], join)
    lost, group = [name.strip() for names in params["lost"] for name in names.split(",")], params["group"] or ""
    for name in lost:
        check_name(name, what="--lost")
    lists_group = ctx.get_parameter_source("cluster") is ParameterSource.COMMANDLINE
    wish = Wish(backup and replace(backup, group=group), asked, lost, group, lists_group, params["timeout"], join or ())
    return Operation(ports, wish, TerminalReporter())


def run_online(ctx: click.Context, backup: BackupChoice | None, asked: str = "", *, only_shows: bool = False) -> None:
    """Run the command of `ctx`, which has `online_options` and --json. The arguments are those of `Wish`."""
    operation, as_json = _operation(ctx, backup, asked), ctx.params["as_json"]

    def confirm(findings: Findings | None) -> bool:
        if only_shows and as_json:
            print_json(findings)
        elif findings is None:
            print_line(f"An earlier command has asked for this.{'' if only_shows else ' Following it.'}", err=as_json)
        else:
            _print_findings(findings, err=as_json)
            if not (only_shows or ctx.params["yes"]):
                _ask(findings)
        return not only_shows

    if (recovered := asyncio.run(operation.run(confirm))) is not None:
        (print_json if as_json else _print_result)(recovered)


def cancel_online(ctx: click.Context) -> None:
    """End a recovery whose epoch has not begun, and release its nodes."""
    released = asyncio.run(_operation(ctx, None, "").cancel())
    if ctx.params["as_json"]:
        print_json({"released": released})
    else:
        print_line(f"released {', '.join(released)}" if released else "no node that answers is held")


def _print_findings(findings: Findings, *, err: bool) -> None:
    width = max(len(one.name) for one in findings.found)
    for one in findings.found:
        print_line(f"{one.name:{width}}  {one.detail}", err=err)
    print_line(findings.outcome, err=err)


def _ask(findings: Findings) -> None:
    if not sys.stdin.isatty():
        raise InvalidRequest("nothing was changed; without a terminal, confirm with --yes")
    typed = click.prompt(f"The cluster's unique id begins with {findings.code}. Type that to continue", err=True)
    if typed.strip().lower() != findings.code:
        raise InvalidRequest("nothing was changed")


def _print_result(recovered: Recovered) -> None:
    standbys = f"; standbys: {', '.join(recovered.standbys)}" if recovered.standbys else ""
    print_line(f"done; voters: {', '.join(recovered.voters)}{standbys}")
    if absent := ", ".join(recovered.absent):
        print_line(f"No longer members: {absent}. To add such a node again, start it with an empty data directory.")
    if recovered.group:
        print_line(
            f"The group {recovered.group} serves nothing until all groups run, and you run `raftkv shard resume`."
        )
