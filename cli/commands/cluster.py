"""`raftkv cluster`: run a development cluster in the foreground on one machine, and list, restart or stop it."""

import os
import sys
from contextlib import suppress
from itertools import pairwise
from pathlib import Path

import click
import msgspec
from click.core import ParameterSource
from msgspec import Struct

from raftkv.admin.cluster import Admin
from raftkv.admin.servers import client_settings
from raftkv.admin.shards.groups import FoundGroup
from raftkv.backup.stores.redaction import redacted
from raftkv.client.direct import DirectConnection, Unreachable
from raftkv.errors import InvalidSettings, ReplyError, Uncertain
from raftkv.server.config.settings import MAX_INITIAL_MEMBERS
from raftkv.storage.state.binding import require_rocksdb
from raftkv.support.text.terminal import printable
from raftkv_cli.config.default_server import DEFAULT_DIRECTORY
from raftkv_cli.config.file import config_option
from raftkv_cli.config.node_options import node_options
from raftkv_cli.config.node_password import check_password_source, check_secret_variables, ignored_password
from raftkv_cli.config.options import PREFIX, Setting, SettingsCommand, found_in, settings_of, warn_of_ignored
from raftkv_cli.config.server_option import DEFAULT_SERVER
from raftkv_cli.config.value_types import UserPath
from raftkv_cli.devcluster.groups import form_groups, in_groups
from raftkv_cli.devcluster.processes import STOP_SECONDS, Nodes, NodeSpec, Ports, plan
from raftkv_cli.devcluster.registry import (
    STATE_FILE,
    RunningNode,
    ask_to_stop,
    check_not_running,
    check_restored_nodes,
    check_same_cluster,
    cluster_command,
    cluster_lock,
    is_running,
    is_supervised,
    read_state,
    write_state,
)
from raftkv_cli.devcluster.restart import Restart
from raftkv_cli.devcluster.supervisor import Supervisor, echo, stop_requested
from raftkv_cli.hints import shell_line
from raftkv_cli.output import json_option, print_json, print_table
from raftkv_cli.shards.display import print_groups


class NodeRow(Struct, frozen=True):
    """A row of `raftkv cluster ps`. If `alive`, the node answers PING and `pid` is the process that answered."""

    name: str
    pid: int
    alive: bool
    client: str
    peer: str
    admin: str


MAX_GROUPS = 8
DEVELOPMENT = "development"
"""The settings-file table for the options of this command. They are separate from the node settings, so that a node's
data directory is never mistaken for the directory of a whole cluster."""

data_dir_option = click.option(
    "--data-dir",
    cls=Setting,
    table=DEVELOPMENT,
    type=UserPath(file_okay=False),
    default=DEFAULT_DIRECTORY,
    show_default=True,
    show_envvar=True,
    help="Directory of the cluster. It holds each node's data directory and the list of running nodes.",
)


@click.group()
def cluster() -> None:
    """Run a development cluster on this machine."""


@cluster.command(cls=SettingsCommand)
@config_option
@click.option(
    "--nodes",
    cls=Setting,
    table=DEVELOPMENT,
    type=click.IntRange(1, MAX_INITIAL_MEMBERS),
    default=3,
    show_default=True,
    show_envvar=True,
    help="Number of nodes in each group.",
)
@click.option(
    "--groups",
    cls=Setting,
    table=DEVELOPMENT,
    type=click.IntRange(1, MAX_GROUPS),
    default=1,
    show_default=True,
    show_envvar=True,
    help="Number of Raft groups. More than one makes a sharded cluster; see `raftkv shard`.",
)
@data_dir_option
@click.option(
    "--base-port",
    cls=Setting,
    table=DEVELOPMENT,
    type=click.IntRange(1024, 65535 - 200 - MAX_INITIAL_MEMBERS),
    default=7001,
    show_default=True,
    show_envvar=True,
    help="Client port of n1; n2 uses the next port, and so on. Peer ports are 100 higher and admin ports 200 higher.",
)
@click.option(
    "--logs/--no-logs",
    default=None,
    help="Print the nodes' logs, or write them to files and print only warnings.  "
    "[default: files on a terminal, unless --log-level or --log-format is set]",
)
@node_options(per_node=False)
@click.pass_context
def start(
    ctx: click.Context, /, nodes: int, groups: int, data_dir: Path, base_port: int, logs: bool | None, **given: object
) -> None:
    """Run a cluster until Ctrl-C or `raftkv cluster stop`.

    Run it again with the same --data-dir, --nodes, --groups and --base-port to continue with the existing data. In a
    settings file, these options go in the [development] table. All other settings are those of `raftkv node`; they can
    also come from the environment or from --config, and are passed to every node.
    """
    require_rocksdb()
    found_in(ctx).raise_problems()
    ports = Ports.from_base(base_port, nodes * groups)
    if ports.admin[-1] > 65535:
        raise InvalidSettings(f"the last node would need port {ports.admin[-1]}; choose a lower --base-port")
    arguments, variables = _node_settings(ctx)
    # The path is absolute, so that the printed restart command works from any directory.
    specs = plan(data_dir.absolute(), ports, arguments)
    specs = in_groups([msgspec.structs.replace(spec, variables=variables) for spec in specs], nodes)
    warn_of_ignored("data_dir")
    check_secret_variables(ctx, data_dir / specs[0].name)
    if ignored := ignored_password(ctx):
        click.echo(f"warning: {ignored}", err=True)
    check_password_source(ctx, data_dir / specs[0].name)
    check_same_cluster(data_dir, specs)
    check_not_running(data_dir, specs)
    check_restored_nodes(specs)
    if logs is None:  # a script may wait for a line of the logs
        logs = not sys.stdout.isatty() or not {"--log-level", "--log-format"}.isdisjoint(specs[0].extra)
    if taken := ports.taken():
        listed = ", ".join(map(str, taken))
        hint = (
            "stop the process that uses it"
            if (data_dir / STATE_FILE).exists()
            else "choose other ports with --base-port"
        )
        raise InvalidSettings(f"port {listed} is already in use: {hint}")
    data_dir.mkdir(parents=True, exist_ok=True)
    with cluster_lock(data_dir), stop_requested() as events, Nodes(specs) as running:
        supervisor = Supervisor(running, events, data_dir, show_logs=logs)
        supervisor.start()
        write_state(data_dir, running)
        if groups == 1:
            _announce(specs, data_dir, logs)
        else:
            echo(f"starting {groups} groups")
            supervisor.prepare(lambda: form_groups(specs), lambda found: _announce(specs, data_dir, logs, found))
        code = supervisor.run()
    sys.exit(code)


def _announce(specs: list[NodeSpec], data_dir: Path, logs: bool, groups: list[FoundGroup] | None = None) -> None:
    if groups:
        print_groups(groups)
    click.echo(f"{len(specs)} nodes; clients connect to {', '.join(spec.client for spec in specs)}. Ctrl-C stops them.")
    for line in _banner(specs, data_dir, logs):
        echo(printable(line))


def _banner(specs: list[NodeSpec], data_dir: Path, logs: bool) -> list[str]:
    """Return the lines that say where the cluster is, and what to type next."""
    first, given = specs[0], dict(pairwise(specs[0].extra))
    is_overridden = os.environ.get("RAFTKV_SERVER") or os.environ.get("RAFTKV_CONFIG")
    options: list[str | Path] = (
        [] if first.client == DEFAULT_SERVER and not is_overridden else ["--server", first.client]
    )
    for flag in ("--password-file", "--tls-ca", "--tls-cert", "--tls-key"):
        options += [flag, Path(given[flag])] if flag in given else []
    return [
        "",
        f"  Live page  {'https' if '--tls-cert' in given else 'http'}://{first.admin}/",
        f"  Data       {data_dir}",
        *([] if logs else [f"  Logs       {data_dir / 'n*.log'}"]),
        "",
        "Next, in another terminal:",
        *(f"  raftkv {one} {shell_line(options)}".rstrip() for one in ("set greeting hello", "get greeting", "status")),
        f"  {cluster_command('stop', data_dir)}",
        "",
    ]


def _node_settings(ctx: click.Context) -> tuple[tuple[str, ...], dict[str, str]]:
    """Return the options and the variables that pass this command's node settings, whatever their source, to a node."""
    arguments: list[str] = []
    variables: dict[str, str] = {}
    for setting in settings_of(ctx.command).values():
        explicit = ctx.get_parameter_source(str(setting.name)) is not ParameterSource.DEFAULT
        if explicit and not setting.key.startswith(f"{DEVELOPMENT}."):
            value = ctx.params[str(setting.name)]
            if isinstance(value, str) and redacted(value) != value:  # other users can read a command line
                variables[PREFIX + setting.key.upper()] = value
            else:
                arguments += setting.as_options(value.absolute() if isinstance(value, Path) else value)
    return tuple(arguments), variables


@cluster.command()
@config_option
@data_dir_option
@json_option
def ps(data_dir: Path, as_json: bool) -> None:
    """List the nodes of a development cluster and whether they are alive."""
    rows = [_row(node) for node in read_state(data_dir)]
    if as_json:
        print_json(rows)
    else:
        print_table(NodeRow.__struct_fields__, [msgspec.structs.astuple(row) for row in rows])


@cluster.command()
@config_option
@data_dir_option
@click.option("--rolling", is_flag=True, help="Restart one node at a time, so that the cluster stays available.")
def restart(data_dir: Path, rolling: bool) -> None:
    """Restart the nodes of a running development cluster.

    Run this while `raftkv cluster start` is running in another terminal. By default all nodes stop at once. With
    --rolling, the followers restart first and the leader transfers leadership before it restarts; each node catches up
    before the next one stops. In both cases, nodes that have died are started first. Groups restart one after another.
    """
    nodes = Restart(data_dir, click.echo)
    try:
        if rolling:
            nodes.rolling()
        else:
            nodes.at_once()
    except KeyboardInterrupt as error:
        raise Uncertain("the command was interrupted; a node that was asked to restart will still do so") from error


@cluster.command()
@config_option
@data_dir_option
def stop(data_dir: Path) -> None:
    """Stop a development cluster, and keep its data.

    This has the effect of Ctrl-C on `raftkv cluster start`, and waits until the nodes have stopped.
    """
    nodes = read_state(data_dir)
    was_running = is_supervised(data_dir)
    if was_running:
        ask_to_stop(data_dir, STOP_SECONDS * (len(nodes) + 1))
    if left := [f"{node.name} (pid {_row(node).pid})" for node in nodes if is_running(data_dir / node.name)]:
        raise click.ClickException(f"{', '.join(left)} was started by hand and is still running; send it SIGTERM")
    click.echo("stopped" if was_running else "the cluster is not running")


def _row(node: RunningNode) -> NodeRow:
    """Return the current state of `node`. Its pid may have changed if it was restarted by hand."""
    alive, pid = _responds(node), node.pid
    if alive:
        with suppress(Unreachable, ReplyError):
            pid = next(
                (
                    seen.pid
                    for seen in Admin(node.with_login(node.client)).status().nodes
                    if seen.name == node.name and seen.pid
                ),
                pid,
            )
    return NodeRow(node.name, pid, alive, node.client, node.peer, node.admin)


def _responds(node: RunningNode) -> bool:
    tls = None if node.tls_options is None else client_settings(node.with_login(node.client)).tls
    try:
        with DirectConnection(node.client, timeout_s=1.0, tls=tls) as connection:
            return connection.call("PING") == b"PONG"
    except ReplyError as error:
        return error.code in ("NOAUTH", "NOPERM")
    except Unreachable:
        return False
