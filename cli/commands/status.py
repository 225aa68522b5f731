"""`raftkv status`: show the cluster as one node sees it, once or repeatedly."""

import sys
import time
from contextlib import suppress
from typing import Final

import click
from msgspec.structs import asdict, replace

from raftkv.admin.cluster import Admin
from raftkv.admin.diagnosis.backup_lag import backup_summary
from raftkv.admin.diagnosis.checks import history_summary, trouble_of
from raftkv.admin.diagnosis.survey import files_lost, full_nodes
from raftkv.admin.servers import is_client_port
from raftkv.admin.shards.groups import FoundGroup, find_groups
from raftkv.codec.status import ClusterStatus
from raftkv.errors import RaftkvError
from raftkv_cli.commands import details
from raftkv_cli.config.server_option import server_option, with_failover
from raftkv_cli.config.value_types import Seconds
from raftkv_cli.output import json_option, print_json, print_paragraph, print_table
from raftkv_cli.shards.display import print_groups

WATCH_TIMEOUT_S: Final = 2.0
"""How long --watch waits for one node before it asks the next."""
_COLUMNS: Final = (
    *("name", "role", "pid", "client", "peer", "last", "committed", "applied", "digest", "lag", "membership"),
    *("release", "version", "max_version"),
)
_OPTIONAL: Final = ("digest", "last", "committed", "peer", "max_version", "version", "release")


@click.command(epilog=details.STATUS)
@server_option
@click.option("--watch", is_flag=True, help="Repeat until Ctrl-C, also while no node answers.")
@click.option("--interval", type=Seconds(0.05, 86_400), metavar="SECONDS", help="The pause of --watch.  [default: 1]")
@json_option
def status(admin: Admin, watch: bool, interval: float | None, as_json: bool) -> None:
    """Show the leader, the machine version and the state of each node.

    LAST, COMMITTED and APPLIED are log indexes, and LAG is the number of committed entries that a node has not applied.
    DIGEST is a hash of everything applied. VERSION is the newest machine version that the node's release supports, and
    MAX_VERSION the newest that its settings allow. A node that the queried node cannot hear has the role unreachable.

    Exits with 0 whenever a node answers; `raftkv health` tests for a quorum. With --watch and --json, each status is
    one line, and a failure is a line with the field "error".

    All groups of a sharded cluster are shown. In JSON they are under "groups", and the other fields are of one group.
    """
    if watch:
        with suppress(KeyboardInterrupt):
            _watch(with_failover(admin), interval or 1.0, as_json)
    elif interval is not None:
        raise click.UsageError("--interval needs --watch")
    elif as_json:
        print_json(_document(admin, admin.status()))
    else:
        known = admin.status()
        _print_cluster(known, find_groups(admin, known), admin)


def _watch(admin: Admin, interval_s: float, as_json: bool) -> None:
    while True:
        known: ClusterStatus | str
        try:
            known = admin.status(timeout_s=WATCH_TIMEOUT_S)
        except RaftkvError as error:
            known = str(error)
        if as_json:
            print_json({"error": known} if isinstance(known, str) else _document(admin, known), one_line=True)
        else:
            groups = [] if isinstance(known, str) else find_groups(admin, known, timeout_s=WATCH_TIMEOUT_S)
            if sys.stdout.isatty():
                click.clear()
            print_paragraph(time.strftime("%Y-%m-%d %H:%M:%S"))
            if isinstance(known, str):
                print_paragraph(known)
            else:
                _print_cluster(known, groups, admin)
            click.echo()
        time.sleep(interval_s)


def _document(admin: Admin, known: ClusterStatus) -> object:
    return known if known.shards is None else asdict(known) | {"groups": find_groups(admin, known)}


def _print_cluster(known: ClusterStatus, groups: list[FoundGroup], admin: Admin) -> None:
    if known.shards is None:
        _print(known, f"cluster {known.cluster}", admin)
        return
    serving = sum(not group.problem for group in groups)
    print_paragraph(f"cluster {known.cluster}  sharded  {serving} of {len(groups)} groups serve")
    print_groups(groups)
    if all(group.name != known.shards.group for group in groups):
        print_paragraph(f"note: {known.shards.refusal}")
    for group in groups:
        if group.status is not None:
            click.echo()
            _print(group.status, f"group {group.name}", admin)


def _print(known: ClusterStatus, title: str, admin: Admin) -> None:
    version = known.machine_version or "unknown"
    print_paragraph(f"{title}  leader {known.leader or 'none'}  term {known.term}  version {version}")
    nodes = [node if is_client_port(node.client) else replace(node, client=None) for node in known.nodes]
    print_table(_COLUMNS, [[getattr(node, column) for column in _COLUMNS] for node in nodes], optional=_OPTIONAL)
    if known.report is not None and known.report.history is not None:
        print_paragraph(f"history on {known.report.name}: {history_summary(known.report.history)}")
    if summary := backup_summary(admin, known):
        print_paragraph(f"backup: {summary}")
    for name, waiting in known.restored.items():
        print_paragraph(f"{name}: {waiting}")
    for node in known.nodes:
        if node.name in full_nodes(known):
            print_paragraph(f"note: the disk of {node.name} is full or at its quota")
        if (node.role == "not_admitted" or node.log_uncertain) and (trouble := trouble_of(node, known, admin.reporter)):
            print_paragraph(f"note: {'; '.join(trouble)}")
    if lost := files_lost(known):
        print_paragraph(f"note: {lost}")
    if known.waiting:
        print_paragraph(f"note: {known.waiting}")
