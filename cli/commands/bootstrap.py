"""`raftkv bootstrap`: create a cluster from its empty nodes, once.

After a total loss, empty nodes cannot distinguish a retry from a first run. So this command keeps the evidence: a file
beside the operator's settings, and the backups. It deletes the file before it releases a node, so that no
interruption leaves both a cluster and the file.
"""

import asyncio
from pathlib import Path

import click

from raftkv.admin.effects import changing
from raftkv.errors import BackupError, InvalidRequest, InvalidSettings
from raftkv.server.config.settings import Address, Contacts
from raftkv_cli.backup.options import confirm as ask
from raftkv_cli.commands import details
from raftkv_cli.commands.init_files import BOOTSTRAP_GUARD_FILE
from raftkv_cli.config.file import config_option
from raftkv_cli.config.node_options import node_options
from raftkv_cli.config.options import found_in
from raftkv_cli.config.peer_options import PEER_SETTINGS, peer_ports
from raftkv_cli.config.value_types import Seconds
from raftkv_cli.output import print_line
from raftkv_cli.reporter import TerminalReporter

_ADVICE = "If the nodes should have data, mount their volumes or restore a backup. To create a new, empty cluster, give --again"


@click.command(epilog=details.BOOTSTRAP)
@config_option
@node_options(per_node=True, only=(*PEER_SETTINGS, "join", "backup_to"))
@click.option("--again", is_flag=True, help="Create a new, empty cluster, although these nodes may have had one.")
@click.option("--yes", is_flag=True, help="Do not ask to confirm the nodes that a name in --join leads to.")
@click.option(
    "--timeout",
    type=Seconds(0, 86_400, min_open=True),
    default=60,
    show_default=True,
    metavar="SECONDS",
    help="How long to wait for all nodes to answer, and then for their leader.",
)
@click.pass_context
def bootstrap(
    ctx: click.Context,
    /,
    cluster: dict[str, Address] | None,
    join: Contacts | None,
    secret_file: Path | None,
    tls_cert: Path | None,
    tls_key: Path | None,
    tls_ca: Path | None,
    backup_to: str | None,
    again: bool,
    yes: bool,
    timeout: float,
) -> None:
    """Create a new cluster from its empty nodes.

    Run it once, after starting the nodes. It waits until all answer on their peer ports, and returns when the cluster
    serves. If a node has data, it changes nothing, and exits with 0 if that cluster serves. Never put it into a hook or
    a unit: nodes that have lost their volumes are empty too.

    Name the nodes with the operator.toml of `raftkv init`, with --cluster, or with a host name in --join. The command
    asks you to confirm the nodes that such a name leads to.

    \b
    Examples:
      raftkv bootstrap --config prod/operator.toml
      raftkv bootstrap --cluster n1=a:7101,n2=b:7101,n3=c:7101 --secret-file key
      raftkv bootstrap --join flags.internal:7101 --secret-file key
    """
    # Imported here so that the other commands start without loading the server.
    from raftkv.admin.bootstrap import Bootstrap, find_nodes

    ports = peer_ports(cluster, secret_file, tls_cert, tls_key, tls_ca, join)
    had_data = False
    if join is not None and cluster is None:
        ports, had_data = asyncio.run(find_nodes(ports, join, timeout))
        if len(ports.cluster) > len(join) and not (yes or had_data):  # a name may list only some instances
            listed = ", ".join(f"{name} at {address}" for name, address in ports.cluster.items())
            ask(f"{join} leads to {listed}. Are these all the nodes?")
    file, reporter = found_in(ctx).file, TerminalReporter()
    marker = None if file is None else file.with_name(BOOTSTRAP_GUARD_FILE)
    is_marked = marker is None or marker.exists()  # a concurrent run may delete it

    def confirm() -> None:
        if had_data:  # nobody has confirmed the list, and it may lack silent nodes
            raise InvalidRequest("no cluster was created, because a node had data when this command began")
        if not (again or is_marked):
            raise InvalidRequest(
                f"all nodes are empty, but {marker} is missing, so they may have had a cluster, or an earlier run was "
                f"interrupted. {_ADVICE}"
            )
        if not again:
            _check_backups(backup_to, reporter)
        _delete(marker)

    is_new = asyncio.run(Bootstrap(ports, reporter).run(timeout, confirm, again=again))
    _delete(marker)
    print_line(f"created the cluster of {', '.join(ports.cluster)}" if is_new else "the cluster exists and serves")


def _delete(marker: Path | None) -> None:
    if marker is not None and marker.exists():
        with changing():
            try:
                marker.unlink(missing_ok=True)
            except OSError as error:
                raise InvalidRequest(f"nothing was changed, because {marker} cannot be deleted: {error}") from error


def _check_backups(backup_to: str | None, reporter: TerminalReporter) -> None:
    """The operator's machine may have no access to the store, so a failure is only a warning."""
    from raftkv.backup.continuous.catalog import has_backups
    from raftkv_cli.config.backup_location import open_location

    if backup_to is None:
        return
    try:
        location = open_location(backup_to, "backup_to", reporter.warn)
        has_backup = has_backups(location)
    except (BackupError, InvalidSettings) as error:
        reporter.warn(f"cannot check that backup_to holds no backup of an earlier cluster: {error}")
        return
    if has_backup:
        raise InvalidRequest(f"all nodes are empty, but {location} holds a backup. {_ADVICE}")
