"""`raftkv init`: write the settings, secret, password and certificates of a secure cluster.

Each node gets a directory that is complete by itself, with relative paths, so it can be copied to any place on the
node's machine. The CA's key stays outside those directories. Nodes that are added later take the cluster's settings
and the files that those name from the earlier nodes, and avoid their ports and data directories.
"""

import json
import os
import secrets
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

import click
from click.core import ParameterSource

from raftkv.admin.effects import note_change
from raftkv.backup.full.encryption import check_passphrase
from raftkv.backup.stores.location import check_location
from raftkv.client.url import DEFAULT_PORT
from raftkv.errors import InvalidSettings
from raftkv.server.config.settings import Address, Tuning, user_fields
from raftkv.support.text.files import read_bytes
from raftkv.support.text.passwords import read_passphrase
from raftkv.support.text.terminal import CONTROLS
from raftkv_cli.commands.init_files import (
    BOOTSTRAP_GUARD_FILE,
    SHARED_FILES,
    further_files,
    holds,
    outdated_files,
    settings_left_out,
)
from raftkv_cli.commands.init_plan import (
    ADMIN_OFFSET,
    LOOPBACK,
    PEER_OFFSET,
    PlannedNode,
    Written,
    plan_nodes,
    read_written,
)
from raftkv_cli.commands.tls import days_option, directory_argument, listed, quoted
from raftkv_cli.config.node_types import AddressType, NameType
from raftkv_cli.config.options import warn_of_ignored
from raftkv_cli.config.value_types import Milliseconds, PathOrUrlType, UserPath
from raftkv_cli.hints import shell_word

_KEY_FILE: Final = "backup.key"
_LOCAL_HOSTS: Final = (LOOPBACK, "localhost", "::1")
_LOG_SETTING: Final = next(one.about for one in user_fields(Tuning) if one.name == "backup_log_ms")


def _toml(comment: str, settings: Mapping[str, object], members: Sequence[PlannedNode] = ()) -> bytes:
    def text(value: object) -> str:
        return json.dumps(value if isinstance(value, int) else str(value), ensure_ascii=False)  # also valid TOML

    lines = [f"# {comment}", *(f"{key} = {text(value)}" for key, value in settings.items() if value is not None)]
    if members:
        lines += ["", "# The initial members. Write other settings above this table.", "[cluster]"]
        lines += [f"{text(member.name)} = {text(member.peer)}" for member in members]
    return "\n".join([*lines, ""]).encode()


def _node_settings(
    node: PlannedNode, nodes: Sequence[PlannedNode], data_dir: str, written: Written, join: Address | None
) -> bytes:
    settings: dict[str, object] = {
        "name": node.name,
        "data_dir": written.data_dir_of(node, nodes, data_dir),
        "client": node.client,
        "peer": node.peer,
        "admin": node.admin,
        "join": join and written.contacts(join),
        "initial_cluster_state": "existing" if join is None and len(nodes) > 1 else None,
        **SHARED_FILES,
        "tls_cert": "node.crt",
        "tls_key": "node.key",
    }
    settings |= {key: value for key, value in written.common.items() if key not in settings}
    return _toml("For `raftkv node --config`. Paths are relative to this file.", settings, () if join else nodes)


def _backup_settings(
    backup_to: str | None, log_ms: int | None, key_file: Path | None, *, joins: bool
) -> dict[str, object]:
    if backup_to is None and log_ms is None and key_file is None:
        return {}
    if joins:
        raise InvalidSettings("with --join, the nodes get the others' backup settings; omit the backup options")
    if backup_to is None:
        raise InvalidSettings(f"{'--backup-log-ms' if log_ms else '--backup-key-file'} needs --backup-to")
    check_location(backup_to, what="--backup-to")
    if CONTROLS.search(backup_to) or not ("://" in backup_to or backup_to.startswith(("/", "~"))):
        raise InvalidSettings("--backup-to must be a URL or an absolute path, so that all nodes use one place")
    warn_of_ignored("backup_key_file")
    return {"backup_to": backup_to, "backup_log_ms": log_ms, "backup_key_file": _KEY_FILE if key_file else None}


def _passphrase_file(key_file: Path | None) -> dict[str, bytes]:
    """Return each node's copy of `key_file` by its name; nothing without one."""
    if key_file is None:
        return {}
    passphrase = read_passphrase(key_file, what="--backup-key-file")
    check_passphrase(passphrase, what="--backup-key-file")
    return {_KEY_FILE: passphrase + b"\n"}


@click.command()
@directory_argument
@click.option(
    "--node",
    "first",
    multiple=True,
    metavar="NAME=HOST[:PORT]…",
    help=f"The nodes. PORT is the client port, {DEFAULT_PORT} by default. The peer port is {PEER_OFFSET} higher, and "
    f"the admin port {ADMIN_OFFSET} higher.",
)
@click.argument("more", nargs=-1, metavar="")
@click.option(
    "--data-dir",
    default="data",
    show_default=True,
    metavar="PATH",
    help="The data directory on each node's machine, absolute or relative to the node's settings file.",
)
@click.option("--cluster-name", type=NameType(), help="The cluster's name.  [default: raftkv]")
@click.option(
    "--join",
    type=AddressType(),
    help="Add nodes to the cluster that DIR was written for. They join it through this peer address or another initial member, and get the "
    "settings that its nodes have in common, with the files that those name.",
)
@click.option(
    "--alias",
    "aliases",
    multiple=True,
    metavar="HOST",
    help="Another name or address that these nodes' certificates cover, such as a load balancer's or *.example.com. "
    "Can be repeated.",
)
@click.option(
    "--backup-to",
    type=PathOrUrlType(),
    help="Write scheduled backups to this URL or absolute path, which all nodes must reach.",
)
@click.option(
    "--backup-log-ms",
    type=Milliseconds(_LOG_SETTING.minimum, _LOG_SETTING.maximum),
    help="Also upload new writes there at this interval, such as 1s.",
)
@click.option(
    "--backup-key-file",
    type=UserPath(dir_okay=False),
    help=f"Encrypt the backups with the passphrase in this file. Each node gets a copy, {_KEY_FILE}.",
)
@days_option
def init(
    directory: Path,
    first: tuple[str, ...],
    more: tuple[str, ...],
    data_dir: str,
    cluster_name: str | None,
    join: Address | None,
    aliases: tuple[str, ...],
    backup_to: str | None,
    backup_log_ms: int | None,
    backup_key_file: Path | None,
    days: int,
) -> None:
    """Write the settings and credentials of a secure cluster.

    DIR/NAME holds all that the node NAME needs: raftkv.toml, the cluster secret, the default user's password and its
    certificates. DIR/operator.toml has the settings for `raftkv bootstrap`, `recover`, `backup restore` and `config
    set`, and DIR/client.toml those for the other commands. No file is ever overwritten. Needs the cryptography package.

    \b
    Example:
      raftkv init prod --node n1=10.0.0.1 --node n2=10.0.0.2 --node n3=10.0.0.3
    """
    from raftkv.tls import authority

    warn_of_ignored("cluster_name", "data_dir", "join")
    backup = _backup_settings(backup_to, backup_log_ms, backup_key_file, joins=join is not None)
    written = Written() if join is None else read_written(directory)
    nodes = plan_nodes(listed(first, more, option="--node"), written.nodes)
    if cluster_name is not None and written.common.setdefault("cluster_name", cluster_name) != cluster_name:
        raise InvalidSettings(f"{directory} is for the cluster {written.common['cluster_name']}, not {cluster_name}")
    if written.common.get("cluster_name") == "raftkv":
        del written.common["cluster_name"]
    if join is not None and click.get_current_context().get_parameter_source("data_dir") is ParameterSource.DEFAULT:
        if written.data_dir is None:
            click.echo(f"warning: {directory} shows no common data directory; using --data-dir {data_dir}", err=True)
        data_dir = written.data_dir or data_dir
    if not data_dir or CONTROLS.search(data_dir):
        raise InvalidSettings(f"--data-dir is {data_dir!r}; it must be a path of printable characters")
    if join is None:
        ca = authority.create_authority(max(days, authority.CA_DAYS))
        client = {"server": ",".join(str(node.client) for node in nodes), "tls_ca": "ca.crt", **written.common}
        client["password_file"] = SHARED_FILES["password_file"]
        operator = (
            client | SHARED_FILES | {"tls_cert": "operator.crt", "tls_key": "operator.key", "backup_to": backup_to}
        )
        files = ca.files("ca") | {
            "secret": f"{secrets.token_hex(32)}\n".encode(),
            "password": f"{secrets.token_hex(24)}\n".encode(),
            "client.toml": _toml("For `raftkv COMMAND --config`.", client),
            "operator.toml": _toml("For the operator's commands. Applications must not get it.", operator, nodes),
            **authority.issue(ca, "operator", ["localhost"], days).files("operator"),
        }
        if len(nodes) > 1:
            files[BOOTSTRAP_GUARD_FILE] = b"`raftkv bootstrap` deletes this file when it creates the cluster.\n"
        shared = {name: files[name] for name in SHARED_FILES.values()} | _passphrase_file(backup_key_file)
    else:
        ca, files = authority.load_authority(directory), {}
        shared = {name: read_bytes(directory / name, what="the cluster's file") for name in SHARED_FILES.values()}
    written.common |= backup  # not in client.toml, because the URL may hold a password
    for node in nodes:
        own = authority.issue(ca, node.name, [node.client.host, *aliases, "localhost", LOOPBACK], days).files("node")
        own["raftkv.toml"] = _node_settings(node, nodes, data_dir, written, join)
        files |= {f"{node.name}/{name}": data for name, data in (shared | own).items()}
    if join is None and (directory / "ca.key").exists():
        raise InvalidSettings(
            f"{directory / 'ca.key'} already exists and is never overwritten; choose another directory, or give --join "
            "to add nodes to that cluster"
        )
    authority.write_new_files(directory, files)
    _print_next_steps(directory, nodes, joins=join is not None)
    if backup_key_file is not None:
        click.echo("Keep a copy of the backups' passphrase outside the cluster: nothing can be restored without it.")
    if join is not None:
        _finish_join(directory, written, nodes, shared)


def _finish_join(directory: Path, written: Written, nodes: Sequence[PlannedNode], shared: Mapping[str, bytes]) -> None:
    """Copy the other files that the new nodes' settings name, and say what is left to the operator."""
    from raftkv.tls.authority import write_new_files

    note_change()  # the nodes' directories are written
    servers = ",".join(dict.fromkeys(str(node.client) for node in (*written.nodes, *nodes)))
    click.echo(
        f"So that commands also work without the earlier nodes, put this in {quoted(directory / 'client.toml')}:"
    )
    click.echo(f"  server = {json.dumps(servers)}")
    files, warnings = further_files(directory, written, nodes)
    for path, data in files.items():
        if not os.path.lexists(path):
            write_new_files(path.parent, {path.name: data})
        elif not holds(path, data):
            warnings.append(f"{quoted(path)} differs from the earlier nodes' file of that name, and is not overwritten")
    warnings += [
        f'the cluster may refuse these nodes until {quoted(path)} has initial_cluster_state = "existing"'
        for path, document in written.documents.items()
        if isinstance(members := document.get("cluster"), dict) and len(members) == 1
        if document.get("initial_cluster_state") != "existing"
    ]
    for warning in (*outdated_files(directory, written, shared), *settings_left_out(directory, written), *warnings):
        click.echo(f"warning: {warning}", err=True)


def _print_next_steps(directory: Path, nodes: Sequence[PlannedNode], *, joins: bool) -> None:
    client = f"--config {shell_word(directory / 'client.toml')}"
    if any(node.client.host not in _LOCAL_HOSTS for node in nodes):
        click.echo("Copy each node's directory to its machine, and start the node in that copy:")
    else:
        click.echo("Start the nodes:")
    for node in nodes:
        if node.client.host in _LOCAL_HOSTS:
            click.echo(f"  raftkv node --config {shell_word(directory / node.name / 'raftkv.toml')}")
        else:
            click.echo(f"  raftkv node --config raftkv.toml   # in {node.name} on {node.client.host}")
    if not joins and len(nodes) > 1:
        click.echo(f"Create the cluster, once:\n  raftkv bootstrap --config {shell_word(directory / 'operator.toml')}")
    click.echo(f"Then check the cluster:\n  raftkv status {client}")
    if not joins:
        click.echo(f"Clients need {quoted(directory / 'ca.crt')} and the password in {quoted(directory / 'password')}.")
        click.echo(f"Keep {quoted(directory / 'ca.key')} off the nodes: it can issue certificates.")
